"""Runs `server.Member` itself, from real flags and on real files, on tests/simulation/system.

Clients and the operator reach it only through its ports, its log and its data directory.

| module | role |
| --- | --- |
| `choices` | what a seed decides about a run |
| `host`, `site` | a machine with its service manager, and a cluster of them |
| `api` | sends requests by gRPC and HTTP |
| `ledger`, `clients` | clients that check what they are told |
| `nemesis` | injects the faults of machines and networks |
| `operator`, `remedies` | makes mistakes, and follows the advice in the logs |
| `backups`, `takeover` | a bucket with restore drills, and the steps of a standby's takeover |
| `invariants` | checks the members from within, in every history |
| `monitor`, `durable_log`, `theorems` | check each step of the first history |
| `reference` | computes what clients must see from the committed log |
| `world`, `run` | assemble all of these, and run one seed |
"""
