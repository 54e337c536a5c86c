"""Tests of parsing wrk's output, and running it on a real server."""

import json
import shutil
import zlib
from dataclasses import replace

import pytest

from loadtest import wrk
from loadtest.client import FORM, request_ok
from loadtest.v2_keys import REAL
from loadtest.wrk import WrkFailed, parse
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

OUTPUT = """Running 5s test @ http://127.0.0.1:2379
  1 threads and 64 connections
  Thread Stats   Avg      Stdev     Max   +/- Stdev
    Latency     3.52ms    1.26ms  28.40ms   91.51%
    Req/Sec    18.43k     1.02k   20.11k    72.00%
  Latency Distribution
     50%    3.31ms
     75%    3.74ms
     90%    4.35ms
     99%    8.12ms
  91700 requests in 5.00s, 41.11MB read
Requests/sec:  18340.00
Transfer/sec:      8.22MB
"""


def test_requests_seconds_and_percentiles_are_read() -> None:
    result = parse(OUTPUT)

    assert tuple(result) == (91700, 5.0, 3.31, 8.12, 0)
    assert result.rate == 18340


@pytest.mark.parametrize(
    ("printed", "milliseconds"),
    [("312.00us", 0.312), ("3.31ms", 3.31), ("1.02s", 1020.0), ("2.00m", 120_000.0)],
)
def test_latencies_are_milliseconds_whatever_their_unit(printed: str, milliseconds: float) -> None:
    assert parse(OUTPUT.replace("8.12ms", printed)).p99_ms == pytest.approx(milliseconds)


def test_a_run_of_minutes_is_seconds() -> None:
    assert parse(OUTPUT.replace("in 5.00s", "in 1.50m")).seconds == pytest.approx(90)


def test_error_responses_and_socket_errors_do_not_count_as_throughput() -> None:
    errors = "  Socket errors: connect 1, read 2, write 3, timeout 4\n"
    rejected = "  Non-2xx or 3xx responses: 1690\n"

    result = parse(OUTPUT.replace("Requests/sec:", f"{errors}{rejected}Requests/sec:"))

    assert result.errors == 1700
    assert result.rate == 18000


@pytest.mark.parametrize("output", ["", "unable to connect to 127.0.0.1:1", OUTPUT[:300]])
def test_other_output_is_an_error_that_shows_it(output: str) -> None:
    with pytest.raises(WrkFailed) as raised:
        parse(output)

    assert str(raised.value) == output


needs_wrk = pytest.mark.skipif(shutil.which("wrk") is None, reason="needs Debian's wrk")


@needs_wrk
def test_the_requests_of_a_row_find_the_keys_that_were_created() -> None:
    keys = replace(REAL, count=20, directories=2)
    requests = [*keys.gets("?quorum=true"), *keys.puts(), *keys.listings()]
    with start_server("vard") as server:
        url = f"http://127.0.0.1:{server.port}"
        wrk.create_keys(url, keys.puts())
        result = wrk.run(url, requests, FORM, connections=1, seconds=1)
        node = request_ok(server.port, "GET", "/v2/keys/real/d1/k3").json()["node"]

    assert result.errors == 0
    assert result.requests > 0
    assert node["value"] == keys.value(3)
    assert "ttl" in node


def test_real_values_are_json_of_100_bytes_to_1_kib_that_does_not_compress_well() -> None:
    values = [REAL.value(number) for number in range(2000)]

    assert [json.loads(value)["id"] for value in values] == list(range(2000))
    assert 100 <= min(map(len, values)) < 110
    assert 1014 < max(map(len, values)) <= 1024
    whole = "".join(values).encode()
    assert len(zlib.compress(whole)) > 0.6 * len(whole)
