"""Data directories of etcd 2.x to 3.7, read offline and never written to."""

from vard_http.backup.etcd.directory import read_data_directory as read_data_directory
from vard_http.backup.etcd.directory import read_snapshot_file as read_snapshot_file
