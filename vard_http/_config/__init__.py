"""Builds the server's immutable Config from flags, variables or a YAML file.

settings.toml defines every setting. `load(argv, environ)` returns a Config, or raises ConfigError
or InformationRequested. Before the server starts, the command prints `config.warnings`, and calls
`check_bootstrap(config)` if the data directory is empty.

Start with model.py.
"""

from vard_http._config.identity import member_id as member_id
from vard_http._config.loading import load as load
from vard_http._config.model import Config as Config
from vard_http._config.setting import ConfigError as ConfigError
from vard_http._config.setting import InformationRequested as InformationRequested
from vard_http._config.validation import check_bootstrap as check_bootstrap
