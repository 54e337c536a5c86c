"""Archives a release for the tests of later ones: its source, and the files that it writes.

It deletes the source of the release before, whose files stay.

python -m tests.release.upgrade VERSION COMMIT
"""

import argparse
import json
import lzma
import subprocess
import sys
import tarfile

from loadtest.releases import ARCHIVES, LAST_RELEASE, unpack, version_key
from tests.harness.paths import ROOT
from tests.harness.samples.release_content import FLAGS, dump_names, fill, summarize
from tests.harness.servers.processes import Server

VARDCTL = "import sys; from vard_http.__main__ import ctl; sys.exit(ctl())"


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT)


def pack(directory, archive_path):
    with tarfile.open(archive_path, "w:xz") as archive:
        archive.add(directory, directory.name)


def write_copies(server, version, copies):
    """Writes a backup and each kind of dump, with the programs of the server's release."""
    copies.mkdir()
    access = [f"--endpoint={server.endpoint.client_url}", "--user=root:root"]
    backup = [sys.executable, "-m", "vard_http", "backup", *access, copies / "backup"]
    subprocess.run(backup, cwd=server.source, check=True)
    for name in dump_names(version):
        api = "--v3" if name.startswith("v3") else "--v2"
        dump = [sys.executable, "-c", VARDCTL, *access, "dump", api, "--output", copies / name]
        subprocess.run(dump, cwd=server.source, check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    parser.add_argument("commit")
    arguments = parser.parse_args()
    version = arguments.version
    commit = git("rev-parse", f"{arguments.commit}^{{commit}}").decode().strip()
    if f'__version__ = "{version}"' not in git("show", f"{commit}:vard_http/__init__.py").decode():
        parser.error(f"{arguments.commit} is not version {version}")
    if version_key(version) <= version_key(LAST_RELEASE):
        parser.error(f"{LAST_RELEASE} is already archived")
    folder = ARCHIVES / version
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "source.tar.xz").write_bytes(lzma.compress(git("archive", commit, "vard_http")))
    with Server("vard", extra_flags=FLAGS) as server:
        server.source = unpack(version, server.directory / "source")
        server.start()
        fill(server, version)
        # A kill leaves entries that the next start has to apply from the log.
        server.kill()
        pack(server.directory / "data", folder / "killed.tar.xz")
        server.start()
        expected = {"commit": commit, "content": summarize(server, version)}
        write_copies(server, version, server.directory / "copies")
        pack(server.directory / "copies", folder / "copies.tar.xz")
        server.terminate()
        pack(server.directory / "data", folder / "stopped.tar.xz")
    (folder / "expected.json").write_text(json.dumps(expected, indent=2) + "\n")
    (ARCHIVES / LAST_RELEASE / "source.tar.xz").unlink()


if __name__ == "__main__":
    main()
