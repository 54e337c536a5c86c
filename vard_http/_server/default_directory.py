"""Chooses between the default data directories NAME.vard and etcd's NAME.etcd."""

from dataclasses import replace
from pathlib import Path

from vard_http._config import Config
from vard_http._replica import StartError
from vard_http._storage.etcd_origin import has_etcd_files, old_copies
from vard_http._storage.set_aside import has_had_data
from vard_http._storage.unfinished_restore import has_unfinished_restore
from vard_http._util.logger import Logger

log = Logger("start")


def choose_data_dir(config: Config) -> Config:
    """Returns the settings with the directory to use. Raises StartError, StorageError, OSError.

    A member that replaces etcd stays in etcd's directory. Whoever deletes or restores that then
    changes all of its data, as etcd's runbooks expect.
    """
    if not config.etcd_default_dir:
        return config
    own, etcds = Path(config.data_dir), Path(config.etcd_default_dir)
    has_etcds_data = has_etcd_files(etcds) or old_copies(etcds)
    # A standby may run beside the etcd that it follows.
    if not (_is_used(etcds) or (has_etcds_data and not config.standby_of)):
        return config
    if not _is_used(own):
        return replace(config, data_dir=config.etcd_default_dir)
    if _last_written(etcds) > _last_written(own):
        raise StartError(
            f"there are two data directories, {own} and {etcds}, and the second was written last;"
            " give the one to use as --data-dir"
        )
    log.warning(f"ignoring {etcds}, because {own} was written later")
    return config


def _is_used(directory: Path) -> bool:
    return has_had_data(directory) or has_unfinished_restore(directory)


def _last_written(directory: Path) -> float:
    return max(path.lstat().st_mtime for path in directory.rglob("*"))
