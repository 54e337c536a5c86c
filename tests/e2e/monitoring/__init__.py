"""The reports, findings and alerts on members inside the test process."""
