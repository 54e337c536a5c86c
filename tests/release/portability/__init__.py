"""Tests of what works on macOS. They use no part of the harness that needs Linux."""
