# The application that undelete_release.py deletes.
apiVersion: v2
name: blog
version: 1.0.0
