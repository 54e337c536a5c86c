"""Lists command lines that cover every subcommand and flag of etcdctl's v3 API.

The steps of a table run in order on a new cluster, so later steps depend on earlier ones. Members
are listed in the order of their IDs, which differ between clusters, so those commands use
`any_order`. `-w table` pads columns to the width of the IDs, so it is used only where none appears.
"""

from tests.e2e.compat.etcdctl import Command, Step, Watch, ctl


def txn(compares: str, success: str, failure: str = "") -> Command:
    """Returns a `txn` command, which reads its three sections from stdin."""
    return ctl("txn", f"{compares}\n\n{success}\n\n{failure}\n\n")


STEPS: list[Step] = [
    ctl("put a 1"),
    ctl("put a 2 --prev-kv"),
    ctl("put b", "typed\n"),
    ctl("put c -- -dashes"),
    ctl("put 'sp ace' 'grüße'"),
    ctl("put"),
    ctl("put a --ignore-value"),
    ctl("put a x --ignore-value"),
    ctl("put none --ignore-value"),
    ctl("put a 1 --lease 7"),
    ctl("put a 2 --ignore-lease"),
    ctl("put none 2 --ignore-lease"),
    ctl("get a"),
    ctl("get none"),
    ctl("get a --print-value-only"),
    ctl("get a c --keys-only"),
    ctl("get --prefix ''"),
    ctl("get --from-key b -w simple --hex"),
    ctl("get --prefix '' --limit 2 --order DESCEND --sort-by MODIFY"),
    ctl("get --prefix '' --count-only -w fields"),
    ctl("get a --rev 2 --consistency s"),
    ctl("get a --rev 99"),
    ctl("get a -w json"),
    ctl("get a -w fields"),
    ctl("get a -w protobuf"),
    ctl("get a --write-out=table"),
    ctl("get a --debug=false --keepalive-time=10s --keepalive-timeout=30s"),
    txn('value("a") = "2"', "put x 1\nget a", "put y 1"),
    txn('version("a") > "9"', "put x 1", "put y 1\ndel y"),
    txn('mod("x") = "0"', "put x 1\nput x 2"),
    txn('create("none") = "0"', "del --prefix x", ""),
    txn("", "put x 1\nput x 2"),
    txn("bogus", ""),
    ctl("put last event"),
    Watch(ctl("watch --prefix --rev 2 --prev-kv ''"), until="event"),
    ctl("lease grant 600"),
    ctl("lease list"),
    ctl("lease timetolive 7"),
    ctl("lease timetolive 7 --keys"),
    ctl("lease keep-alive 7 --once"),
    ctl("lease revoke 7"),
    ctl("del none"),
    ctl("del a b --prev-kv"),
    ctl("del --from-key x"),
    ctl("del --prefix ''"),
    ctl("compaction 5"),
    ctl("compaction 5"),
    ctl("compaction 999"),
    ctl("compaction --physical 7"),
    ctl("get a --rev 3"),
    ctl("watch a --rev 3"),
    ctl("endpoint health", any_order=True),
    ctl("endpoint health --cluster", any_order=True),
    ctl("endpoint status", any_order=True),
    ctl("endpoint status -w json"),
    ctl("member list", any_order=True),
    ctl("member list -w json"),
    ctl("member add n8 --peer-urls=http://127.0.0.1:1 --learner", any_order=True),
    ctl("member add n9 --peer-urls=http://127.0.0.1:2 --learner"),
    ctl("member add n9 --peer-urls={peer:n1}"),
    ctl("member add n9 --peer-urls=foo"),
    ctl("member add n9"),
    ctl("member list", any_order=True),
    ctl("member promote {added}"),
    ctl("member promote {id:n1}"),
    ctl("member promote 123"),
    ctl("member promote x"),
    ctl("member update {id:n1} --peer-urls={peer:n1}"),
    ctl("member update 123 --peer-urls=http://127.0.0.1:3"),
    ctl("member update {id:n1} --peer-urls={peer:n1},foo"),
    ctl("member update {id:n1}"),
    ctl("member remove {added}"),
    ctl("member remove {added}"),
    ctl("member remove 123"),
    ctl("member remove"),
    ctl("endpoint hashkv", any_order=True),
    ctl("endpoint hashkv -w json"),
    ctl("endpoint hashkv --rev 8", any_order=True),
    ctl("endpoint hashkv --rev 99"),
    ctl("defrag", any_order=True),
    ctl("defrag --cluster", any_order=True),
    ctl("move-leader"),
    ctl("move-leader 123"),
    ctl("move-leader {leader}"),
    ctl("alarm list"),
    ctl("alarm disarm"),
    ctl("lock m echo held"),
    ctl("lock m false"),
    ctl("lock --ttl 600 m etcdctl get --prefix --keys-only m"),
    ctl("get --prefix m"),
    Watch(ctl("elect e me"), until="me"),
    ctl("get --prefix e"),
    ctl("put e/1 you"),
    Watch(ctl("elect --listen e"), until="you"),
    Watch(ctl("elect -l e"), until="you"),
    ctl("watch --interactive", "watch\nbogus a\n"),
    ctl("watch -i", "bogus\n"),
    ctl("txn --interactive", "\nput i 1\n\n\n"),
    ctl("txn -i", "\nput i 2\n\n\n"),
    ctl("version"),
    ctl("del e/1"),
    *(
        ctl(f"completion {shell} --no-descriptions")
        for shell in ("bash", "fish", "powershell", "zsh")
    ),
    ctl("help put"),
    ctl("bogus"),
    ctl("get a --bogus"),
]

THREE_MEMBERS: list[Step] = [
    ctl("move-leader {follower}"),
    ctl("put a moved"),
    ctl("member add n8 --peer-urls=http://127.0.0.1:1", any_order=True),
    ctl("put a 3 of 4"),
    ctl("member remove {added}"),
]

AUTH: list[Step] = [
    ctl("auth enable"),
    ctl("auth disable"),
    ctl("user add root:rp"),
    ctl("user add root:rp"),
    ctl("auth enable"),
    ctl("user add u --new-user-password up"),
    ctl("user add n --no-password"),
    ctl("user add typed --interactive=false", "tp\n"),
    ctl("user add none --interactive=false", "\n"),
    ctl("user add :x"),
    ctl("user add"),
    ctl("user grant-role root root"),
    ctl("user grant-role root root"),
    ctl("role add r"),
    ctl("role add r"),
    ctl("role add s -w json"),
    ctl("role add"),
    ctl("role grant-permission r readwrite a"),
    ctl("role grant-permission r read a"),
    ctl("role grant-permission r readwrite a"),
    ctl("role grant-permission r read b d"),
    ctl("role grant-permission r read d b"),
    ctl("role grant-permission r write --prefix p/"),
    ctl("role grant-permission r read --from-key x"),
    ctl("role grant-permission r read --from-key --prefix x"),
    ctl("role grant-permission s read --prefix ''"),
    ctl("role grant-permission s write ''"),
    ctl("role grant-permission none read a"),
    ctl("role grant-permission r wrong a"),
    ctl("role grant-permission r read"),
    ctl("role get r"),
    ctl("role get s -w json"),
    ctl("role get r -w fields"),
    ctl("role get r -w table"),
    ctl("role get none"),
    ctl("role list"),
    ctl("role list -w json"),
    ctl("user grant-role u r"),
    ctl("user grant-role u none"),
    ctl("user grant-role none r"),
    ctl("user grant-role typed s"),
    ctl("user get u"),
    ctl("user get u --detail"),
    ctl("user get root --detail"),
    ctl("user get u -w fields"),
    ctl("user get none"),
    ctl("user list"),
    ctl("user list -w json"),
    ctl("user list -w table"),
    ctl("auth enable"),
    ctl("auth enable"),
    ctl("auth enable --user root:rp"),
    ctl("put a 1"),
    ctl("put a 1 --user u:wrong"),
    ctl("put a 1 --user none:x"),
    ctl("put a 1 --user u:up"),
    ctl("put b 1 --user u:up"),
    ctl("put p/1 1 --user u --password up"),
    ctl("get a --user u:up"),
    ctl("get a z --user u:up"),
    ctl("get b --user n:x"),
    ctl("get --prefix '' --user typed:tp"),
    ctl("watch b z --user u:up"),
    ctl("endpoint health --user u:up", any_order=True),
    ctl("user list --user u:up"),
    ctl("user get u --user u:up"),
    ctl("user get root --user u:up"),
    ctl("role get r --user u:up"),
    ctl("role get s --user u:up"),
    ctl("role revoke-permission r a --user root:rp"),
    ctl("role revoke-permission r a --user root:rp"),
    ctl("role revoke-permission r b d --user root:rp"),
    ctl("role revoke-permission r --prefix p/ --user root:rp"),
    ctl("role revoke-permission r --from-key x --user root:rp"),
    ctl("role revoke-permission none x --user root:rp"),
    ctl("put a 1 --user u:up"),
    ctl("user passwd u --interactive=false --user root:rp", "new\n"),
    ctl("user passwd none --interactive=false --user root:rp", "new\n"),
    ctl("user revoke-role u r --user root:rp"),
    ctl("user revoke-role u r --user root:rp"),
    ctl("user revoke-role root root --user root:rp"),
    ctl("get p/1 --user u:new"),
    ctl("user delete n --user root:rp"),
    ctl("user delete n --user root:rp"),
    ctl("user delete root --user root:rp"),
    ctl("role delete r --user root:rp"),
    ctl("role delete r --user root:rp"),
    ctl("role delete root --user root:rp"),
    ctl("auth disable --user u:new"),
    ctl("auth disable --user root:rp"),
    ctl("get a"),
    ctl("user delete root"),
]

_CLIENT_CERTIFICATE = "--cert {cert} --key {key}"
# These commands can never connect, and etcdctl retries until its timeout.
_FAIL_FAST = "--dial-timeout 1s --command-timeout 1s"

TLS = [
    (f"--cacert {{ca}} {_CLIENT_CERTIFICATE} put foo bar", 0),
    (f"--cacert {{ca}} {_CLIENT_CERTIFICATE} --debug get foo", 0),
    (f"--insecure-transport=false --insecure-skip-tls-verify {_CLIENT_CERTIFICATE} get foo", 0),
    (f"--cacert {{ca}} {_FAIL_FAST} get foo", 1),
    (f"{_CLIENT_CERTIFICATE} {_FAIL_FAST} get foo", 1),
    ("--cacert {ca} --cert {cert} get foo", 128),
    ("--cacert {ca}.missing get foo", 128),
]
"""Each line has its expected exit status. `https.client_files` supplies the file names."""

DNS = [
    ("-d store.test put foo bar", 0),
    ("--discovery-srv store.test get foo", 0),
    ("--discovery-srv store.test --discovery-srv-name named get foo", 0),
    (f"-d store.test --insecure-discovery=false {_FAIL_FAST} get foo", 1),
    ("-d none.test get foo", 1),
]
"""Each line has its expected exit status. dns_discovery.py serves the domain store.test."""

# test_etcdctl_v3_files.py fills in the placeholders of the remaining lines.
SNAPSHOTS = (
    "snapshot save {directory}/s.db",
    "snapshot status {directory}/s.db",
    "snapshot status {directory}/s.db -w json",
    "snapshot status {directory}/none",
    "snapshot restore {directory}/s.db --data-dir {directory}/plain",
    "snapshot restore {directory}/s.db --data-dir {directory}/plain",
    "snapshot restore {directory}/s.db --skip-hash-check --data-dir {data} "
    "--wal-dir {directory}/wal --name {name} --initial-cluster {name}={peer} "
    "--initial-advertise-peer-urls {peer} --initial-cluster-token etcd-cluster",
    "defrag --data-dir {data}",
)

MIGRATIONS = (
    "migrate --data-dir {data} --wal-dir {data}/member/wal --no-ttl",
    "migrate --data-dir {data} --transformer=/bin/true",
)

MIRRORS = (
    ("make-mirror --prefix a/ {target}", "a/1"),
    ("make-mirror --prefix a/ --dest-prefix b/ {target}", "b/1"),
    ("make-mirror --prefix a/ --no-dest-prefix {target}", "1"),
)
"""Each line has the key to which it copies `a/1`."""

TLS_MIRROR = (
    "make-mirror --dest-insecure-transport=false --dest-cacert {ca} --dest-cert {cert} "
    "--dest-key {key} {target}"
)

CHECKS = (
    "check datascale --load=s --prefix=/scale/ --auto-compact --auto-defrag",
    "check perf --load=s --prefix=/perf/ --auto-compact --auto-defrag",
)
