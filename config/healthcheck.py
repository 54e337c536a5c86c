"""Exits with status 0 if a member is healthy. Container images have no curl.

The URL is the first argument, or else $HEALTH_URL, or else the image's own metrics listener.
"""

import os
import sys
import urllib.error
import urllib.request

DEFAULT_URL = "http://127.0.0.1:2381/health"
TIMEOUT_SECONDS = 2.0


def main() -> int:
    """Prints the response of /health and returns the exit status."""
    url = sys.argv[1] if len(sys.argv) > 1 else os.environ.get("HEALTH_URL", DEFAULT_URL)
    # The member is local, so $http_proxy must not apply.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(url, timeout=TIMEOUT_SECONDS) as response:
            print(response.read().decode())
    except urllib.error.HTTPError as error:
        print(f"{error.code} {error.read().decode()}")
        return 1
    except OSError as error:
        print(f"{url}: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
