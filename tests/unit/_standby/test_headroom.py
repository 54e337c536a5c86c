import itertools

from vard_http._standby.headroom import Headroom, Size, assumed_quota

MB = 10**6


def test_no_number_of_attempts_fills_the_quota():
    for used, rate in itertools.product((10, 139, 185), (0.5, 2, 20)):
        file_bytes = used * MB
        for _ in range(10):
            headroom = Headroom(Size(file_bytes, used * MB), 200 * MB)
            for now in itertools.count(0, 0.25):
                used_bytes = int((used + rate * now) * MB)
                file_bytes = max(file_bytes, used_bytes)
                if not headroom.allows(now, Size(file_bytes, used_bytes)):
                    break
        assert used * MB < file_bytes <= ((used + 200) / 2 + rate / 4) * MB


def test_a_source_without_a_quota_may_grow():
    assert Headroom(Size(MB, MB), -1).allows(0, Size(10**12, 10**12))


def test_an_unknown_quota_is_close_and_at_most_the_default():
    assert assumed_quota(Size(400 * MB, 400 * MB)) == 500 * MB
    assert Headroom(Size(38 * MB, 38 * MB), None).allows(0, Size(100 * MB, 100 * MB))
    assert assumed_quota(Size(2000 * MB, 2000 * MB)) == 2 << 30
