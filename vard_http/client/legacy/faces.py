"""Names of earlier releases.

The code is now in methods.py, streams.py and sync.py.
"""

from vard_http.client.runtime import methods, streams, sync

SIGNAL_SECONDS = sync.SIGNAL_CHECK_INTERVAL_SECONDS
wait_for = sync.wait_for
Shared = sync.ClientResource
Asynchronous = sync.Asynchronous
Blocking = sync.Blocking
Method = methods.DualMethod
Done = methods.AwaitableMethod[methods.P, methods.T]
both = methods.coroutine_method
calls = methods.call_method
drives = methods.operation_method
makes = methods.factory_method
tells = streams.stream_method
Telling = streams.EventSource
Stream = streams.Stream
Watch = streams.Watch
AsyncWatch = streams.AsyncWatch
