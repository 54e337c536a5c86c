"""Every setting stated once, and one frozen Config made from flags, variables or a file.

`load(argv, environ)` gives a Config or raises ConfigError or InformationRequested.
Before it starts, the command prints `config.warnings`, and for an empty data directory calls
`check_bootstrap(config)`.
"""

from vard_http.config.identity import member_id as member_id
from vard_http.config.loading import load as load
from vard_http.config.model import Config as Config
from vard_http.config.setting import ConfigError as ConfigError
from vard_http.config.setting import InformationRequested as InformationRequested
from vard_http.config.validation import check_bootstrap as check_bootstrap
