"""This Locust file simulates realistic users of etcd's v2 API, and of v3's JSON gateway.

`make bench-locust` runs it against vard_http and against etcd.

With the web UI (http://localhost:8089):

    locust -f loadtest/locustfile.py --host http://127.0.0.1:2379

Without it:

    locust -f loadtest/locustfile.py --host http://127.0.0.1:2379 --headless -u 100 -r 50 -t 60s

These users pause, so they show latency and not capacity. `--api v2` or `--api v3` selects those of
one API. They are FastHttpUsers, because an HttpUser costs far more processor time.
"""

import json
import logging
import random
import time
from base64 import b64decode, b64encode
from itertools import count
from typing import Any

import gevent
import requests
from locust import FastHttpUser, between, constant, events, task
from locust.stats import CSV_STATS_INTERVAL_SEC
from urllib3.exceptions import ReadTimeoutError

APPLICATIONS = 20
SETTINGS = 10
SERVICES = 10
LOCKS = 20
SERVICE_TTL_SECONDS = 15
LOCK_TTL_SECONDS = 30
WATCH_SECONDS = 10.0
SETUP_TIMEOUT_SECONDS = 60

_KEYS = "/v2/keys/locust"
_V3_PREFIX = "/locust"
_numbers = count(1)


@events.init_command_line_parser.add_listener
def add_options(parser: Any) -> None:
    parser.add_argument(
        "--measure-seconds",
        type=int,
        default=0,
        help="Quit this long after the first response. Unlike -t, it does not count the setup.",
    )
    parser.add_argument(
        "--warm-up-seconds",
        type=int,
        default=0,
        include_in_web_ui=False,
        help="With --measure-seconds: first run this long, and then reset the statistics.",
    )
    parser.add_argument(
        "--api",
        choices=("all", "v2", "v3"),
        default="all",
        include_in_web_ui=False,
        help="Run only the users of this API.",
    )


@events.init.add_listener
def limit_measurement(environment: Any, **_: Any) -> None:
    """On a loaded machine, the setup alone can outlast a short -t, which leaves no statistics."""
    if seconds := environment.parsed_options.measure_seconds:
        events.spawning_complete.add_listener(
            lambda **_: gevent.spawn(_quit_after, environment, seconds)
        )


def _quit_after(environment: Any, seconds: int) -> None:
    with gevent.Timeout(SETUP_TIMEOUT_SECONDS, False):
        while not environment.stats.total.num_requests:
            gevent.sleep(0.1)
    options = environment.parsed_options
    if options.warm_up_seconds:
        gevent.sleep(options.warm_up_seconds)
        environment.stats.reset_all()
        environment.events.reset_stats.fire()
    # Locust writes its CSV files periodically, and not when it quits.
    gevent.sleep(max(seconds, 2 * CSV_STATS_INTERVAL_SEC) if options.csv_prefix else seconds)
    environment.runner.quit()


@events.init.add_listener
def select_api(environment: Any, **_: Any) -> None:
    if (api := environment.parsed_options.api) != "all":
        environment.user_classes[:] = _users_of(api, environment)


def _users_of(api: str, environment: Any) -> list[Any]:
    """Returns the user classes of one API. The names of v3's begin with V3."""
    is_v3 = api == "v3"
    return [user for user in environment.user_classes if user.__name__.startswith("V3") == is_v3]


@events.test_start.add_listener
def remove_final_slash(environment: Any, **_: Any) -> None:
    """Every path begins with a slash, and a server redirects a request that has two."""
    environment.host = environment.host.rstrip("/")
    for user in environment.user_classes:
        user.host = environment.host


@events.test_start.add_listener
def leave_out_v2_if_disabled(environment: Any, **_: Any) -> None:
    response = requests.get(f"{environment.host}/v2/keys", timeout=SETUP_TIMEOUT_SECONDS)
    if response.status_code != 404:
        return
    logging.getLogger(__name__).warning(
        "The v2 API is off at %s, so only the v3 users can run. etcd 3.4 and 3.5 need --enable-v2.",
        environment.host,
    )
    if v3_users := _users_of("v3", environment):
        environment.user_classes[:] = v3_users


@events.test_start.add_listener
def write_config(environment: Any, **_: Any) -> None:
    """Writes the settings and the objects that the readers read.

    The applications are written concurrently, because this counts towards the time of the run.
    """
    writers = [gevent.spawn(_write_application, environment.host, n) for n in range(APPLICATIONS)]
    gevent.joinall(writers, raise_error=True)


def _write_application(host: str, application: int) -> None:
    now = str(time.time())
    with requests.Session() as session:
        for setting in range(SETTINGS):
            session.put(
                f"{host}{setting_path(application, setting)}",
                data={"value": now},
                timeout=SETUP_TIMEOUT_SECONDS,
            )
        keys = (object_key(application, number) for number in range(SETTINGS))
        puts = [{"request_put": {"key": key, "value": to_base64(now)}} for key in keys]
        session.post(f"{host}/v3/kv/txn", json={"success": puts}, timeout=SETUP_TIMEOUT_SECONDS)


class ConfigReader(FastHttpUser):
    """Reads single settings often, and all those of its application now and then."""

    weight = 10
    wait_time = between(0.1, 0.5)

    def on_start(self) -> None:
        self.application = random.randrange(APPLICATIONS)

    @task(9)
    def read_one(self) -> None:
        self.client.get(
            setting_path(self.application, random.randrange(SETTINGS)), name="config: one"
        )

    @task
    def read_all(self) -> None:
        path = f"{_KEYS}/config/app{self.application}?recursive=true&quorum=true"
        self.client.get(path, name="config: all of one application")


class ConfigWriter(FastHttpUser):
    """Changes a setting to the current time, from which watchers compute their delay."""

    weight = 1
    wait_time = between(0.5, 1.5)

    @task
    def write(self) -> None:
        path = setting_path(random.randrange(APPLICATIONS), random.randrange(SETTINGS))
        self.client.put(path, data={"value": f"{time.time()}"}, name="config: change")


class Service(FastHttpUser):
    """Registers itself with a TTL and refreshes it, and registers again if the key has expired."""

    weight = 5
    wait_time = between(1, 3)

    def on_start(self) -> None:
        number = next(_numbers)
        self.path = f"{_KEYS}/services/service{number % SERVICES}/instance{number}"
        self.register()

    def on_stop(self) -> None:
        self.client.delete(self.path, name="service: leave")

    def register(self) -> None:
        form = {"value": '{"host":"127.0.0.1","port":80}', "ttl": SERVICE_TTL_SECONDS}
        self.client.put(self.path, data=form, name="service: register")

    @task
    def refresh(self) -> None:
        form = {"refresh": "true", "prevExist": "true", "ttl": SERVICE_TTL_SECONDS}
        with self.client.put(
            self.path, data=form, name="service: refresh", catch_response=True
        ) as response:
            if response.status_code != 404:
                return
            response.success()
        self.register()


class Locker(FastHttpUser):
    """Acquires a lock if it is free, renews it by compare-and-swap, and releases it."""

    weight = 3
    wait_time = between(0.2, 1)

    def on_start(self) -> None:
        self.owner = f"locker{next(_numbers)}"

    @task
    def lock(self) -> None:
        path = f"{_KEYS}/locks/lock{random.randrange(LOCKS)}"
        form = {"value": self.owner, "ttl": LOCK_TTL_SECONDS}
        with self.client.put(
            f"{path}?prevExist=false", data=form, name="lock: take", catch_response=True
        ) as response:
            if response.status_code == 412:
                response.success()  # another user holds the lock
                return
            if response.status_code != 201:
                return
        mine = f"{path}?prevValue={self.owner}"
        self.client.put(mine, data=form, name="lock: renew (CAS)")
        self.client.delete(mine, name="lock: give back (CAD)")


class Watcher(FastHttpUser):
    """Long-polls for changes of one application, resuming after the last event.

    The reported latency is the age of the change when it arrived, not the duration of the poll.
    """

    weight = 5
    wait_time = constant(0)

    def on_start(self) -> None:
        self.session = requests.Session()
        self.path = f"{_KEYS}/config/app{random.randrange(APPLICATIONS)}"
        self.next_index = 0

    def on_stop(self) -> None:
        self.session.close()

    @task
    def watch(self) -> None:
        query: dict[str, str | int] = {"wait": "true", "recursive": "true"}
        if self.next_index:
            query["waitIndex"] = self.next_index
        try:
            url = f"{self.host}{self.path}"
            response = self.session.get(url, params=query, timeout=(10, WATCH_SECONDS))
            self._handle_response(response)
        except requests.RequestException as error:
            if _timed_out(error):
                return  # nothing changed
            _record_watch(self, "config", 0.0, error)
            time.sleep(1)

    def _handle_response(self, response: Any) -> None:
        if response.status_code != 200:
            self.next_index = 0  # the history was cleared (code 401): start with what is new
            if response.status_code != 400:
                _record_watch(
                    self,
                    "config",
                    0.0,
                    RuntimeError(f"{response.status_code} {response.text[:100]}"),
                )
            return
        node = response.json()["node"]
        self.next_index = node["modifiedIndex"] + 1
        _record_watch(self, "config", _age_ms(node["value"]), None)


class Dashboard(FastHttpUser):
    """Lists all services in order, and checks the server's health."""

    weight = 1
    wait_time = between(1, 2)

    @task(4)
    def services(self) -> None:
        path = f"{_KEYS}/services?recursive=true&sorted=true"
        with self.client.get(path, name="dashboard: services", catch_response=True) as response:
            if response.status_code == 404:
                response.success()  # no service has registered yet

    @task
    def health(self) -> None:
        self.client.get("/health", name="dashboard: health")


class V3Reader(FastHttpUser):
    """Reads single objects often, and lists those of its application now and then."""

    weight = 8
    wait_time = between(0.1, 0.5)

    def on_start(self) -> None:
        self.application = random.randrange(APPLICATIONS)

    @task(9)
    def read_one(self) -> None:
        body = {"key": object_key(self.application, random.randrange(SETTINGS))}
        self.client.post("/v3/kv/range", json=body, name="v3 object: get")

    @task
    def list_all(self) -> None:
        self.client.post("/v3/kv/range", json=_v3_objects(self.application), name="v3 object: list")


class V3Controller(FastHttpUser):
    """Updates an object to the current time unless it has changed, as a Kubernetes client does."""

    weight = 2
    wait_time = between(0.5, 1.5)

    @task
    def update(self) -> None:
        key = object_key(random.randrange(APPLICATIONS), random.randrange(SETTINGS))
        response = self.client.post("/v3/kv/range", json={"key": key}, name="v3 object: get")
        if response.status_code != 200:
            return
        revision = response.json().get("kvs", [{}])[0].get("mod_revision", "0")
        transaction = {
            "compare": [{"key": key, "target": "MOD", "mod_revision": revision}],
            "success": [{"request_put": {"key": key, "value": to_base64(time.time())}}],
        }
        self.client.post("/v3/kv/txn", json=transaction, name="v3 object: update (Txn)")


class V3LeaseHolder(FastHttpUser):
    """Attaches a key to a lease and keeps it alive, and starts anew if the lease has expired."""

    weight = 3
    wait_time = between(1, 3)

    def on_start(self) -> None:
        self.key = to_base64(f"{_V3_PREFIX}/nodes/node{next(_numbers)}")
        self.lease: str | None = None

    def on_stop(self) -> None:
        if self.lease is not None:
            self.client.post("/v3/lease/revoke", json={"ID": self.lease}, name="v3 lease: revoke")

    @task
    def keep_alive(self) -> None:
        if self.lease is None:
            self._register()
            return
        body = {"ID": self.lease}
        response = self.client.post("/v3/lease/keepalive", json=body, name="v3 lease: keep alive")
        if response.status_code == 200 and "TTL" not in response.json().get("result", {}):
            self.lease = None

    def _register(self) -> None:
        body = {"TTL": SERVICE_TTL_SECONDS}
        response = self.client.post("/v3/lease/grant", json=body, name="v3 lease: grant")
        if response.status_code == 200:
            self.lease = response.json()["ID"]
            put = {"key": self.key, "value": to_base64("ready"), "lease": self.lease}
            self.client.post("/v3/kv/put", json=put, name="v3 lease: attach a key")


class V3Watcher(FastHttpUser):
    """Streams the changes of one application's objects. The latency is the age of a change."""

    weight = 3
    wait_time = constant(0)

    def on_start(self) -> None:
        self.request = {"create_request": _v3_objects(random.randrange(APPLICATIONS))}

    @task
    def watch(self) -> None:
        url = f"{self.host}/v3/watch"
        try:
            with requests.post(url, json=self.request, stream=True, timeout=(10, None)) as response:
                response.raise_for_status()
                for line in response.iter_lines(chunk_size=None):
                    self._handle_message(json.loads(line))
        except (requests.RequestException, RuntimeError) as error:
            _record_watch(self, "v3 object", 0.0, error)
            time.sleep(1)

    def _handle_message(self, message: Any) -> None:
        if "error" in message:
            raise RuntimeError(message["error"])
        for event in message["result"].get("events", ()):
            _record_watch(self, "v3 object", _age_ms(b64decode(event["kv"]["value"])), None)


def _record_watch(user: Any, subject: str, milliseconds: float, error: Exception | None) -> None:
    """Reports an event or a failure of a watch to Locust's statistics."""
    user.environment.events.request.fire(
        request_type="WATCH",
        name=f"{subject}: a change arrives",
        response_time=milliseconds,
        response_length=0,
        exception=error,
        context={},
    )


def _age_ms(value: str | bytes) -> float:
    """Returns the age of a value that holds the time at which it was written."""
    return max(time.time() - float(value), 0.0) * 1000


def to_base64(value: object) -> str:
    return b64encode(str(value).encode()).decode()


def object_key(application: int, number: int) -> str:
    return to_base64(f"{_V3_PREFIX}/objects/app{application}/object{number}")


def _v3_objects(application: int) -> dict[str, str]:
    """Returns the range of all objects of an application."""
    directory = f"{_V3_PREFIX}/objects/app{application}"
    # In ASCII, 0 follows /.
    return {"key": to_base64(f"{directory}/"), "range_end": to_base64(f"{directory}0")}


def setting_path(application: int, setting: int) -> str:
    return f"{_KEYS}/config/app{application}/setting{setting}"


def _timed_out(error: Any) -> bool:
    """Detects a timeout, which requests reports as a ConnectionError if it occurs in the body."""
    return isinstance(error, requests.Timeout) or isinstance(error.args[0], ReadTimeoutError)
