"""What is shipped beside the code: distributions, docs and deployment files."""
