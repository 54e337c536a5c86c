"""v3's users, roles and permissions."""
