"""Runs `server.Member` itself, from real flags and on real files, on the simulated `system`.

Clients and the operator reach it only through its ports, its log and its data directory.

| module | role |
| --- | --- |
| `choices`, `focus` | what a seed decides about a run |
| `host`, `site` | a machine with its service manager, and a cluster of them |
| `api`, `unary`, `checked_api` | send requests by gRPC and HTTP |
| `clients`, `ledger` | choose the requests |
| `oracle` | compares responses and stored states with tests/simulated/simulator/model |
| `nemesis`, `moments` | inject the faults of machines and networks, and choose when |
| `operator`, `forks`, `remedies` | makes mistakes, and follows the advice in the logs |
| `backups`, `copies`, `drills` | a bucket, the kinds of backup, and their restores |
| `backup_endings`, `salvages`, `damaged_wals` | damage the backups and the members' files |
| `script`, `cases` | the base and the runner of all scripted cases, and the list of their suites |
| `scenarios` | scripted cases about starts and backups, whose outcome is known |
| `situations` | scripted cases that send every kind of request in a rare state |
| `old_directories` | opens what earlier releases have written |
| `standby`, `lost_sources`, `altered_events` | disturb a standby, and compare it with its source |
| `takeover`, `hand_back` | move the data to a standby, or to a stand-in for etcd |
| `invariants` | checks the members from within, in every history |
| `monitor`, `durable_log`, `theorems` | check each step of the first history |
| `world`, `run` | assemble all of these, and run one seed or one case |
"""
