"""Installs conda-forge's build of a Python version into a folder.

`scripts/install-programs` runs it with the system's Python, which may be as old as 3.11.
"""

import asyncio
import sys

from rattler import VirtualPackage, install, solve


async def main(version: str, folder: str) -> None:
    # This ABI rules out the free-threaded build, for which few libraries have wheels.
    packages = [f"python={version}", f"python_abi * *_cp{version.replace('.', '')}"]
    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
    await install(records, folder, show_progress=False)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
