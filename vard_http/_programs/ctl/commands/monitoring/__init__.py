"""Commands that observe or measure a cluster."""
