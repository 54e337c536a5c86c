"""What the tests of more than one folder share. It imports from none of those folders."""
