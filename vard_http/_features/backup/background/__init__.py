"""What scheduled and continuous backups share inside a member."""
