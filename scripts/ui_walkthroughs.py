"""Records the walkthroughs of tests/e2e/ui/jobs.py as animated pictures in docs/images.

Run it with `python -m scripts.ui_walkthroughs`. Each step becomes one frame with a caption.
"""

import io
from pathlib import Path
from typing import Final

from PIL import Image, ImageDraw
from playwright.sync_api import expect

from scripts.screenshots import take_screenshot
from tests.e2e.ui import jobs
from tests.harness.clients.browser import TIMEOUT_MS, running_browser
from tests.harness.servers.cluster import running_cluster

IMAGES: Final = Path(__file__).parents[1] / "docs" / "images"
CAPTION_HEIGHT_PX: Final = 48
FRAME_DURATION_MS: Final = 3000
SETTLE_MS: Final = 1200
"""The UI polls once a second, so its numbers have caught up with a step after this long."""


def record(name: str, steps: jobs.Steps) -> None:
    """Takes a screenshot after each step and saves them as one animated PNG."""
    frames = []
    for number, (page, caption) in enumerate(steps, 1):
        page.wait_for_timeout(SETTLE_MS)
        frame = Image.new("RGB", (jobs.WIDTH_PX, CAPTION_HEIGHT_PX + jobs.HEIGHT_PX), "#1b1f26")
        frame.paste(Image.open(io.BytesIO(take_screenshot(page))), (0, CAPTION_HEIGHT_PX))
        ImageDraw.Draw(frame).text((16, 11), f"{number}. {caption}", font_size=22)
        frames.append(frame)
    first, *rest = frames
    path = IMAGES / f"ui-{name}.png"
    first.save(path, save_all=True, append_images=rest, duration=FRAME_DURATION_MS)


def main() -> None:
    """Records all walkthroughs."""
    expect.set_options(timeout=TIMEOUT_MS)
    with running_browser() as browser:
        record("edit", jobs.change_value(browser))
        record("undo", jobs.undo_change(browser))
        with running_cluster("vard", 3) as cluster:
            record("member-down", jobs.check_health(browser, cluster))


if __name__ == "__main__":
    main()
