from vard_http._replica.cluster.succession import successor_id


def test_the_ids_of_successors_are_a_format():
    assert (successor_id(1), successor_id(1, will_vote=False)) == (
        0x8C967D0B44E88000,
        0x4888A60B1951319C,
    )
