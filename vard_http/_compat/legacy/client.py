"""What earlier releases had in the client's transport."""

from vard_http.client.compat import renamed_keywords
from vard_http.client.transport.connections import run_operation

run = renamed_keywords(line="executor")(run_operation)
