"""The public surface of all releases, recorded in surface.txt, which may only grow."""
