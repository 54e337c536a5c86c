"""Makes mistakes with the chart, and follows the advice that Helm prints."""

import re
from pathlib import Path

from loadtest.releases import LAST_RELEASE
from tests.e2e.kubernetes.chart import CHART, helm
from tests.e2e.kubernetes.node.cluster import NAMESPACE, manifest, running_node
from tests.e2e.kubernetes.process import require, step
from tests.e2e.kubernetes.releases import IMAGE, RESOURCES, Release, Writer, commands_in
from tests.harness.paths import DOCS
from tests.harness.servers.secure import Authority

LIMITED = RESOURCES | {"limits": {"cpu": "2"}}
GENERATED_KEYS = {"certFilename": "tls.crt", "certKeyFilename": "tls.key"}


def run(programs, directory):
    with running_node(programs, directory) as node:
        # Each Job below has to fit into this quota.
        node.apply(manifest("ResourceQuota", "cpu", spec={"hard": {"limits.cpu": "40"}}))
        client = {"secureTransport": True, "extraDnsNames": ["first.example.com"]}
        release = Release("store", node, resources=LIMITED, auth={"client": client})
        with step("install with a wrong tag, then with too little memory, and correct both"):
            correct_installation(release)
        with Writer(release) as writer:
            for description, procedure in (
                ("upgrade from the last release while pod 0 is down", upgrade_with_a_pod_down),
                ("roll back a mistyped flag", roll_back),
                ("enlarge the volumes", enlarge_volumes),
                ("change the peers' CA", change_peer_ca),
                ("resize with kubectl apply", resize_without_hooks),
                ("override the hook, lose the quorum, and roll back", override),
            ):
                with writer.step(description):
                    procedure(release)
        with step("add a DNS name"):
            add_dns_name(release)
    print(f"Passed: the chart's members keep all {len(writer.acknowledged)} acknowledged writes.")


def await_state(release, ordinal, text):
    node = release.node
    node.wait(lambda: text in str(node.container(f"{release.name}-{ordinal}")), text)


def correct_installation(release):
    release.upgrade(image=IMAGE | {"tag": "wrong"})
    await_state(release, 0, "ErrImageNeverPull")
    little = {"cpu": "200m", "memory": "24Mi"}
    output = release.upgrade(image=IMAGE, resources={"requests": little, "limits": little})
    release.node.shell(commands_in(output)[0])
    await_state(release, 0, "OOMKilled")
    # The hook of the last release may have no advice, but Helm's notes end in it.
    output = release.upgrade(image=IMAGE | {"tag": LAST_RELEASE}, resources=LIMITED)
    release.node.shell(output.strip().splitlines()[-1])
    release.await_members()


def upgrade_with_a_pod_down(release):
    manual = (DOCS / "guides/helm.md").read_text()
    pause, resume = re.findall("kubectl patch statefulset vard-http -p '(.*)'", manual)
    release.refuses("Forbidden", image=IMAGE, persistence={"storageClass": "immutable"})
    with release.node.unmountable("store-0"):
        release.refuses("restarting store-2 would cost the quorum", image=IMAGE)
        release.node.kubectl("patch", "statefulset/store", "-p", pause)
        release.upgrade("--no-hooks", image=IMAGE)
    await_state(release, 0, "'ready': True")
    release.node.kubectl("patch", "statefulset/store", "-p", resume)
    release.await_members()


def roll_back(release, *flags):
    revision = release.revision()
    release.upgrade("--set=extraArgs={--mistyped}", *flags)
    await_state(release, 2, "CrashLoopBackOff")
    release.helm("rollback", revision)
    await_state(release, 2, "'ready': True")


def override(release):
    release.upgrade("--force-conflicts")
    with release.node.unmountable("store-0"):
        roll_back(release, "--no-hooks")
    release.await_members()


def enlarge_volumes(release):
    """These volumes cannot expand, so each pod moves to a new one."""
    node = release.node
    release.apply(persistence={"size": "8192Mi"})
    for size, reason in (("1Gi", "cannot shrink"), ("1.5Gi", "cannot enlarge")):
        *patch, orphan = commands_in(release.refuses(reason, persistence={"size": size}))
        node.shell("\n".join([*(f"{line} --dry-run=client" for line in patch), orphan]))
        release.apply(persistence={"size": size})
    node.lose_volumes("store-2")
    release.await_members()
    require("1536Mi" in str(node.get("persistentvolumeclaims/data-store-2")), "the new size")


def issue(release, name, *hosts):
    authority = Authority(release.node.directory, name)
    pair = authority.issue(name, f"*.store-headless.{NAMESPACE}.svc.cluster.local", *hosts)
    files = {"ca.crt": authority.ca_file, "tls.crt": pair.cert_file, "tls.key": pair.key_file}
    return {key: Path(path).read_text() for key, path in files.items()}


def with_secret(release, side, name):
    auth = release.values["auth"]
    return auth | {side: auth.get(side, {}) | GENERATED_KEYS | {"existingSecret": name}}


def change_peer_ca(release):
    old = release.node.secret("store-peer-tls")
    new = issue(release, "peers")
    both = {"ca.crt": old["ca.crt"] + new["ca.crt"]}
    secrets = {"trusting": old | both, "presenting": new | both, "final": new}
    for name, data in secrets.items():
        release.node.apply(manifest("Secret", name, stringData=data))
    for name in ("missing", "presenting", "final"):
        release.refuses("change-the-peers-ca", auth=with_secret(release, "peer", name))
    for name in ("store-peer-tls", *secrets):
        release.apply(auth=with_secret(release, "peer", name))


def resize_without_hooks(release):
    node = release.node
    path = node.directory / "rendered.yaml"
    auth = with_secret(release, "client", "store-client-tls")
    values = release.values | {"auth": auth | {"rbac": {"existingSecret": "store"}}}

    def render(size, *flags):
        sized = values | {"replicaCount": size}
        flags = (*flags, f"--namespace={NAMESPACE}")
        path.write_text(helm("template", release.name, CHART, *flags, values=sized).stdout)
        return f"--filename={path}"

    for size in (5, 1, 3):
        if size < release.values["replicaCount"]:
            hook = render(size, "--show-only=templates/hook.yaml")
            node.kubectl("replace", "--force", hook)
            node.kubectl("wait", "--for=condition=Complete", "--timeout=4m", hook)
        node.kubectl("apply", render(size))
        release.values["replicaCount"] = size
        release.await_members()


def add_dns_name(release):
    release.values["auth"]["client"]["extraDnsNames"].append("example.com")
    release.refuses("certificate lacks example.com")
    data = issue(release, "clients", "example.com")
    release.node.apply(manifest("Secret", "clients", stringData=data))
    release.ca_file.write_text(data["ca.crt"])
    release.apply(auth=with_secret(release, "client", "clients"))
