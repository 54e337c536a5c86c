"""A client of the source, which must notice nothing of a standby except its fence."""

import json
import threading
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from tests.harness.clients.v3 import to_base64
from tests.harness.timeouts import TIMEOUT_SECONDS

_WRITE = {"failure": [{"requestPut": {"key": to_base64("bystander")}}]}
"""Passes the quota, the log and the alarms like any write, but its branch is never taken."""

_ROOT = {"name": "root", "password": "secret"}
_LOGIN_ERRORS = ("user name", "auth token", "permission denied", "is old")


class Bystander:
    """Writes ten times a second, and collects the failures that the test has not announced."""

    def __init__(self, port, tls=None):
        self._failures = []
        self._since_success = []
        self._term = None
        self._port = port
        self._tls = tls
        self._token = ""
        self._outages = 0
        self._survived_outages = -1  # The member may not have started yet.
        self._fences = 0
        self._is_fenced = False
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    @property
    def failures(self):
        return self._failures + self._since_success

    def expect_outage(self):
        """Excuses failures other than alarms until a later write succeeds."""
        self._outages += 1

    def expect_fence(self):
        """Excuses one series of rejections, and the stop of the source."""
        self._fences += 1

    def close(self):
        self._stop.set()

    def join(self):
        self._thread.join()

    def _run(self):
        while not self._stop.wait(0.1):
            outages = self._outages
            response = self._post("kv/txn", _WRITE)
            error = response.get("message", "")
            if not error:
                # A busy machine causes elections, and these lose requests.
                if response["header"].get("raft_term") == self._term:
                    self._failures += self._since_success
                self._since_success = []
                self._term = response["header"].get("raft_term")
                self._survived_outages = outages
                self._fences -= self._is_fenced
                self._is_fenced = False
            elif any(words in error for words in _LOGIN_ERRORS):
                self._token = ""
                self._token = self._post("auth/authenticate", _ROOT).get("token", "")
            elif "corrupt cluster" in error and self._fences:
                self._is_fenced = True
            elif "corrupt cluster" in error or "space exceeded" in error:
                self._failures.append(error)
            elif not self._is_excused():
                self._since_success.append(error)

    def _is_excused(self):
        self._stop.wait(0.1)  # An outage is announced again once it has taken effect.
        return self._fences or self._outages != self._survived_outages or self._stop.is_set()

    def _post(self, path, message):
        address = ("127.0.0.1", self._port)
        if self._tls:
            connection = HTTPSConnection(*address, timeout=TIMEOUT_SECONDS, context=self._tls)
        else:
            connection = HTTPConnection(*address, timeout=TIMEOUT_SECONDS)
        headers = {"Authorization": self._token} if self._token else {}
        try:
            with closing(connection):
                connection.request("POST", f"/v3/{path}", json.dumps(message), headers)
                return json.loads(connection.getresponse().read())
        except (OSError, HTTPException, ValueError) as error:
            return {"message": repr(error)}
