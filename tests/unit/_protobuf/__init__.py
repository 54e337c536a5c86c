"""The protobuf and JSON codecs of the v3 API."""
