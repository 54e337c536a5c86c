"""TCP in memory: ordered bytes with delays, lags, backpressure, partitions and resets."""

import asyncio
import contextvars
import errno
import math
import socket
from collections import deque

from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.process import System

RETRANSMISSION_TIME = SECOND // 5
GIVE_UP_TIME = 5 * SECOND
WINDOW_BYTES = 64 << 10
"""The kernels' buffers hold this much. The rest counts as the transport's own buffer."""

_END = object()


class Network:
    def __init__(self, system):
        self.system = system
        self.delays = (100, 300)
        self.distances = {}
        """The further delay of all traffic from and to an address."""
        self.lags = {}
        """Bytes wait until they are this old. See `set_lag`."""
        self.byte_time = 0
        """Limits the bandwidth of each connection."""
        self.blocked = set()
        """Pairs of a sender's and a receiver's address."""
        self.ports = {}
        self.connections = {}
        """An ordered set of the open ends."""
        self.lagging = {}
        """An ordered set of the ends, open or closed, whose bytes wait for a lag."""

    def set_lag(self, senders, lag):
        """Delays what `senders` write, without a loss or a reset. A lag of 0 ends the delay.

        A sender is one end of a connection, or a pair of addresses as in `blocked`. The new lag
        also applies to the bytes that are waiting, so a lower one releases them together.
        """
        for sender in senders:
            if lag:
                self.lags[sender] = lag
            else:
                self.lags.pop(sender, None)
        for connection in list(self.lagging):
            connection.transmit_late_items()

    def bind(self, endpoint, port, others, reuse_port):
        address = (endpoint.address[0], port)
        if address in self.ports:
            raise OSError(errno.EADDRINUSE, "Address already in use")
        self.ports[address] = _Port(System.running)
        return ListeningSocket(self, address)

    async def connect(self, address_info):
        process = System.running
        address = address_info[-1]
        await asyncio.sleep(2 * process.rng.choice(self.delays) / SECOND)
        while (process.machine.address, address[0]) in self.blocked:  # noqa: ASYNC110
            await asyncio.sleep(1)
        port = self.ports.get(address)
        if port is None:
            raise OSError(errno.ECONNREFUSED, "Connection refused")
        near = Connection(self, process, address)
        far = Connection(self, port.process, (process.machine.address, 40_000))
        near.other = far
        far.other = near
        port.backlog.append(far)
        port.process.call_soon(port.accept)
        return near

    def close_all(self, process):
        self.ports = {key: port for key, port in self.ports.items() if port.process is not process}
        for connection in [each for each in self.connections if each.process is process]:
            connection.close()


class _Port:
    def __init__(self, process):
        self.process = process
        self.descriptors = 0
        self.backlog = deque()
        self.make_protocol = None

    def accept(self):
        while self.make_protocol is not None and self.backlog:
            self.backlog.popleft().attach(self.make_protocol())


class ListeningSocket:
    family = socket.AF_INET

    def __init__(self, network, address):
        self._network = network
        self._address = address
        self._port = network.ports[address]
        self._port.descriptors += 1
        self._is_closed = False

    def getsockname(self):
        return self._address

    def dup(self):
        return ListeningSocket(self._network, self._address)

    def listen(self, make_protocol):
        self._port.make_protocol = make_protocol
        self._port.process.call_soon(self._port.accept)
        return self

    def close(self):
        if self._is_closed:
            return
        self._is_closed = True
        self._port.make_protocol = None
        self._port.descriptors -= 1
        if not self._port.descriptors:
            del self._network.ports[self._address]
            for connection in self._port.backlog:
                connection.close()


class Connection(asyncio.Transport):
    """One end. It also stands in for its own socket."""

    family = socket.AF_INET

    def __init__(self, network, process, remote):
        super().__init__({"peername": remote, "socket": self})
        self.process = process
        self.other = None
        self._network = network
        self._scheduler = network.system.scheduler
        self._serial = next(network.system.serials)
        self._route = (process.machine.address, remote[0])
        self._context = contextvars.Context()
        self._protocol = None
        self._late = deque()
        """The items that wait for a lag, each after the time at which it was sent."""
        self._late_timer_at = math.inf
        self._in_flight = deque()
        self._unread = deque()
        self._undelivered_bytes = 0
        self._busy_until = 0
        self._high_water = WINDOW_BYTES
        self._is_reading = True
        self._is_writing = True
        self._is_closing = False
        self._is_closed = False
        """The protocol has been told of the loss. From then on uvloop raises, unlike asyncio."""
        self._has_written_eof = False
        network.connections[self] = None

    def __hash__(self):
        return self._serial

    def attach(self, protocol):
        self._protocol = protocol
        protocol.connection_made(self)
        if self._is_closing:
            self._call(self._report_loss, None)
        self.resume_reading()

    def _call(self, callback, *args):
        self.process.call_soon(callback, *args, context=self._context)

    def setsockopt(self, *option):
        """Every connection gives up after GIVE_UP_TIME."""

    def getsockopt(self, level, name, size):
        return bytes(size)

    def set_protocol(self, protocol):
        self._protocol = protocol

    def get_protocol(self):
        return self._protocol

    # Sending

    def _require(self, condition, text):
        """Also fails the run, because the caller may be a task whose exception nobody reads."""
        if not condition:
            error = RuntimeError(text)
            self._network.system.fail(error)
            raise error

    def write(self, data):
        self._require(not self._is_closed, "unable to write; the handler is closed")
        self._require(not self._has_written_eof, "Cannot call write() after write_eof()")
        if self._is_closing or not data:
            return
        self._undelivered_bytes += len(data)
        start = max(self._busy_until, self._scheduler.now)
        self._busy_until = start + len(data) * self._network.byte_time
        self._send(bytes(data))
        if self._is_writing and self.get_write_buffer_size() > self._high_water:
            self._is_writing = False
            self._protocol.pause_writing()

    def can_write_eof(self):
        return True

    def write_eof(self):
        self._require(not self._is_closed, "unable to write EOF; the handler is closed")
        self._has_written_eof = True
        self._send(_END)

    def get_write_buffer_size(self):
        return max(0, self._undelivered_bytes - WINDOW_BYTES)

    def set_write_buffer_limits(self, high=None, low=None):
        self._high_water = WINDOW_BYTES if high is None else high

    @property
    def _lag(self):
        lags = self._network.lags
        return lags.get(self, 0) + lags.get(self._route, 0)

    def _send(self, item):
        if self._network.lags and self._lag:
            self._late.append((self._scheduler.now, item))
            self.transmit_late_items()
        else:
            self._transmit(item)

    def transmit_late_items(self):
        """Transmits the items that are as old as the lag, and sets a timer for the next one."""
        now = self._scheduler.now
        while self._late and self._late[0][0] + self._lag <= now:
            self._transmit(self._late.popleft()[1])
        if not self._late:
            self._network.lagging.pop(self, None)
            return
        self._network.lagging[self] = None
        due = self._late[0][0] + self._lag
        if not now < self._late_timer_at <= due:
            self._late_timer_at = due
            self._scheduler.after(due - now, self.transmit_late_items)

    def _transmit(self, item):
        if not self._in_flight:
            delay = self.process.choose(self._network.delays)
            if distances := self._network.distances:
                delay += sum(distances.get(address, 0) for address in self._route)
            delay += max(0, self._busy_until - self._scheduler.now)
            self._scheduler.after(delay, self._arrive, self._scheduler.now + GIVE_UP_TIME)
        self._in_flight.append(item)

    def _arrive(self, deadline):
        if self._route in self._network.blocked:
            if self._scheduler.now > deadline:
                self.reset(TimeoutError(errno.ETIMEDOUT, "Connection timed out"))
            self._scheduler.after(RETRANSMISSION_TIME, self._arrive, deadline)
            return
        other = self.other
        has_data = self._in_flight[0] is not _END
        other._unread += self._in_flight
        self._in_flight.clear()
        if not other._is_closing:
            other._call(other._read)
        elif has_data:
            self._scheduler.after(RETRANSMISSION_TIME, self.reset)

    def _resume_writing(self):
        if not (self._is_writing or self._is_closing or self.get_write_buffer_size()):
            self._is_writing = True
            self._protocol.resume_writing()

    # Receiving

    def pause_reading(self):
        self._is_reading = False

    def resume_reading(self):
        self._is_reading = True
        self._call(self._read)

    def _read(self):
        while self._unread and self._is_reading and self._protocol and not self._is_closing:
            data = self._unread.popleft()
            if data is _END:
                self._unread.clear()
                if not self._protocol.eof_received():
                    self.close()
                return
            if len(data) > 1 and self.process.rng.random() < 0.05:
                cut = self.process.rng.randrange(1, len(data))
                self._unread.appendleft(data[cut:])
                data = data[:cut]
            self.other._undelivered_bytes -= len(data)
            if not self.other._is_writing:
                self.other._call(self.other._resume_writing)
            self._protocol.data_received(data)

    # Closing

    def is_closing(self):
        return self._is_closing

    def close(self, error=None):
        if self._is_closing:
            return
        self._is_closing = True
        del self._network.connections[self]
        self._send(_END)
        if self._protocol is not None:
            self._call(self._report_loss, error)

    def _report_loss(self, error):
        try:
            self._protocol.connection_lost(error)
        finally:
            self._is_closed = True

    abort = close

    def reset(self, error=None):
        """Loses the bytes in flight."""
        self._late = deque((sent_at, item) for sent_at, item in self._late if item is _END)
        if self._in_flight:
            self._in_flight = deque([_END])
        self.close(error or ConnectionResetError(errno.ECONNRESET, "Connection reset by peer"))
