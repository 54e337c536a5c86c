"""Uses hypothesis to fuzz every parser of untrusted or possibly damaged bytes.

Each module defines targets: a strategy that generates inputs, and a check of the outcome. A parser
must raise only its documented errors, never hang, never buffer more than it was sent, and change
nothing for an invalid request.
"""
