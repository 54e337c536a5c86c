"""Runs SeaweedFS as an S3 server on loopback, for the benchmark and the tests of backups."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import botocore.config
import botocore.exceptions
import botocore.session

from loadtest.cluster import StartFailed, free_port
from loadtest.processes import die_with

BUCKET = "backups"
ACCESS_KEY = "loopback-access-key"
SECRET_KEY = "loopback-secret-key"

_INSTALLED = Path(__file__).parents[1] / "build" / "seaweedfs" / "bin"
_START_TIMEOUT_SECONDS = 100


def find_weed() -> str | None:
    return shutil.which("weed") or shutil.which("weed", path=_INSTALLED)


@contextlib.contextmanager
def aws_environment(url: str) -> Iterator[None]:
    """Points this process and its children at `url`, so that none falls back to a cloud."""
    others = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("AWS_") and not name.lower().endswith("_proxy")
    }
    variables = {
        "AWS_ENDPOINT_URL": url,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": url,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "BOTO_CONFIG": os.devnull,
    }
    with mock.patch.dict(os.environ, others | variables, clear=True):
        yield


@contextlib.contextmanager
def running_s3(take_port: Callable[[], int] = free_port) -> Iterator[Any]:
    """Serves BUCKET within `aws_environment`, and yields a botocore client. Raises StartFailed."""
    weed = find_weed()
    if weed is None:
        raise StartFailed("SeaweedFS is missing: run `make seaweedfs`")
    ports = {
        f"{service}.port{protocol}": take_port()
        for service in ("master", "volume", "filer", "s3")
        for protocol in ("", ".grpc")
    }
    with (
        tempfile.TemporaryDirectory(prefix="vard-http-s3-") as directory,
        aws_environment(f"http://127.0.0.1:{ports['s3.port']}"),
        Path(directory, "log").open("wb") as log,
    ):
        flags = {
            "dir": directory,
            # By default it listens on the machine's address, and may report to its makers.
            "ip": "127.0.0.1",
            "ip.bind": "127.0.0.1",
            "s3.ip.bind": "127.0.0.1",
            "master.telemetry": "false",
            "master.peers": "none",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 100,
            "s3": "true",
            "s3.port.iceberg": 0,
            "s3.localSocket": f"{directory}/s3.sock",
            "filer.localSocket": f"{directory}/filer.sock",
            **ports,
        }
        options = [f"-{name}={value}" for name, value in flags.items()]
        with subprocess.Popen(
            [weed, "-logtostderr", "server", *options],
            cwd=directory,
            stdout=log,
            stderr=log,
            preexec_fn=die_with(os.getpid()),
        ) as process:
            try:
                yield _create_bucket(process, Path(log.name))
            finally:
                process.kill()


def _create_bucket(process: subprocess.Popen[bytes], log: Path) -> Any:
    config = botocore.config.Config(retries={"total_max_attempts": 1})
    client = botocore.session.Session().create_client("s3", config=config)
    errors = (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError)
    deadline = time.monotonic() + _START_TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(*errors):
            client.create_bucket(Bucket=BUCKET)
        with contextlib.suppress(*errors):
            client.put_object(Bucket=BUCKET, Key="ready", Body=b"ready")
            return client
        time.sleep(0.2)
    raise StartFailed(f"SeaweedFS did not start; its log ends:\n{log.read_text()[-2000:]}")
