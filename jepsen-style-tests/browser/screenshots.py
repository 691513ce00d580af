"""Usage: screenshots.py PAGE.html...

Writes PAGE.png beside each page that a test saved under HOLDFAST_PAGES, and prints what axe and the
check for sideways scrolling find.
"""

import sys
from pathlib import Path

from chromium import Chromium

pages = [Path(name).resolve(strict=True) for name in sys.argv[1:]] or sys.exit(__doc__)
with Chromium() as browser:
    for page in pages:
        browser.get(page.as_uri())
        browser.save_sheet(page.with_suffix(".png"))
        print(page.with_suffix(".png"), *browser.faults(), sep="\n  ")
