"""Adds the manual's pages to the wheel, because the product's messages cite them.

setuptools loads this module by the name in pyproject.toml, before anything else is installed.
"""

from pathlib import Path

from setuptools.command.build_py import build_py


class BuildWithManual(build_py):
    """Copies each page in docs/ to the same path below the package."""

    def run(self) -> None:
        super().run()
        if self.editable_mode:  # Such an installation reads the pages from the clone.
            return
        for page in Path("docs").rglob("*.md"):
            target = Path(self.build_lib, "vard_http", page)
            self.mkpath(str(target.parent))
            self.copy_file(str(page), str(target))
