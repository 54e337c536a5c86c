"""Commands on keys, subtrees and their history."""
