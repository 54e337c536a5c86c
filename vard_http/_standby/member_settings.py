"""The settings of a standby's member that its leader compares with the source's."""

from typing import Final, Self

import msgspec

from vard_http._config import Config
from vard_http._config.model import client_tls_settings
from vard_http._replica.peer_calls import PeerMethod


class MemberSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the settings of a standby's member that matter for a takeover.

    Nothing in it is secret.
    """

    name: str
    version: str
    knows_source: bool
    takeover_client_urls: tuple[str, ...]
    serves_v2: bool
    uses_jwt: bool
    requires_client_cert: bool
    compacts_itself: bool
    quota_bytes: int
    max_request_bytes: int
    max_txn_ops: int

    @classmethod
    def of(cls, config: Config, quota_bytes: int) -> Self:
        return cls(
            name=config.name,
            version=config.claim_version,
            knows_source=bool(config.standby_of),
            takeover_client_urls=config.takeover_client_urls,
            serves_v2=config.enable_v2,
            uses_jwt=config.auth_token.startswith("jwt"),
            requires_client_cert=client_tls_settings(config).requires_client_cert,
            compacts_itself=config.auto_compaction_retention > 0,
            quota_bytes=quota_bytes,
            max_request_bytes=config.max_request_bytes,
            max_txn_ops=config.max_txn_ops,
        )


class SettingsQuery(msgspec.Struct): ...


SETTINGS: Final = PeerMethod(
    b"/vard/standby/settings", SettingsQuery, MemberSettings, timeout_seconds=10.0
)
