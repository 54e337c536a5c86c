"""This package is a bounded model checker that runs the production core, `vard_http.raft.Raft`.

`server` executes one event on one server, and `canonical` makes its state hashable. `world` holds a
cluster state, and `choices` lists the events that can follow it. `properties` defines the
invariants, and `scopes` the bounds. `search` explores the states breadth-first, and
`counterexample` formats a failing path.
"""
