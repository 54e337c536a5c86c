"""Reads what `vardctl dump` and the web UI write."""

from vard_http._vardctl.apis.dump_format import document_of, parse_file


def read_document(text, file_format=None):
    return document_of(parse_file(text, file_format))
