"""These scripts generate files of the documentation; they are not part of the installed package."""
