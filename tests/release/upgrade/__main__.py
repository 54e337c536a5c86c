"""Archives a release for the tests of later ones.

python -m tests.release.upgrade VERSION COMMIT
"""

import argparse
import json
import lzma
import subprocess
import tarfile

from loadtest.releases import ARCHIVES, unpack
from tests.harness.paths import ROOT
from tests.harness.samples.release_content import FLAGS, fill, summarize
from tests.harness.servers.processes import Server


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    parser.add_argument("commit")
    arguments = parser.parse_args()
    version = arguments.version
    commit = git("rev-parse", f"{arguments.commit}^{{commit}}").decode().strip()
    if f'__version__ = "{version}"' not in git("show", f"{commit}:vard_http/__init__.py").decode():
        parser.error(f"{arguments.commit} is not version {version}")
    folder = ARCHIVES / version
    if (folder / "expected.json").exists():
        parser.error(f"{version} is already archived")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "source.tar.xz").write_bytes(lzma.compress(git("archive", commit, "vard_http")))
    with Server("vard", extra_flags=FLAGS) as server:
        server.source = unpack(version, server.directory / "source")
        server.start()
        fill(server, version)
        # A kill leaves entries that the next start has to apply from the log.
        server.kill()
        with tarfile.open(folder / "data.tar.xz", "w:xz") as archive:
            archive.add(server.directory / "data", "data")
        server.start()
        expected = {"commit": commit, "content": summarize(server, version)}
    (folder / "expected.json").write_text(json.dumps(expected, indent=2) + "\n")


if __name__ == "__main__":
    main()
