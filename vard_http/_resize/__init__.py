"""Makes the membership follow the number of pods in a StatefulSet (--auto-resize).

A member that starts asks the leader to add it (joining.py). Members leave only when
`vard-http resize` asks for that, which the Helm chart runs before Kubernetes stops their pods
(command.py). A member that merely stops is never removed, so no restart changes the membership.

Each step follows from the membership alone (decision.py), so any leader continues (service.py).

Start with decision.py.
"""
