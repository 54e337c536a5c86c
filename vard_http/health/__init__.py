"""A cluster from outside: what its members tell, what is wrong, and what to do about it."""
