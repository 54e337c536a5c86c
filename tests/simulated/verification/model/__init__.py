"""A bounded model checker that runs the production core, `vard_http.raft.Raft`.

`server` executes one event on one server, and `canonical` makes its state hashable. `world` holds a
cluster state, and `choices` lists the events that can follow it. `properties` defines the
invariants, and `scopes` the bounds. `search` explores the states breadth-first, and
`counterexample` formats a failing path.

These reductions keep the search small:

- States that differ only in the names of the servers are merged, unless the scope names particular
  servers. A test compares the result with an unreduced search.
- A Ready cycle is one step, because nothing from outside can reach a server during it. Crashes are
  tried before each of its writes and after it.
- A reply is dropped if its recipient has a later term on disk, because the core ignores it.
"""
