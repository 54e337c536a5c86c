"""These tests cover the protobuf and JSON codecs of the v3 API."""
