"""How a new cluster discovers its members."""
