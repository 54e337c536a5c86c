"""Measures how many faults the simulator finds that nobody has chosen.

`draw` makes one-line changes by a seed, and `trial` gives each the same new seeds of the simulator.
mutmut and Cosmic Ray do not fit: they run a test command for each mutant alone, so every harmless
one would cost the whole budget.
"""
