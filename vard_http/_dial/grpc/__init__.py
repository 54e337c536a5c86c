"""Implements the gRPC client, which makes any number of concurrent calls on one connection.

    with closing(await Channel.open("https://10.0.0.1:2379", ChannelSettings(tls=context))) as etcd:
        await etcd.call("/etcdserverpb.KV/Put", PutRequest(b"k", b"v"), PutResponse)
        async with etcd.stream("/etcdserverpb.Watch/Watch", WatchResponse) as watch:
            await watch.send(request)
            async for response in watch:
                ...

It needs h2 and msgspec, so the Python client must not import it before it is used.

Start with channel.py.
"""

from vard_http._dial.grpc.channel import Call as Call
from vard_http._dial.grpc.channel import Channel as Channel
from vard_http._dial.grpc.settings import ChannelSettings as ChannelSettings
from vard_http._dial.grpc.status import CallFailed as CallFailed
from vard_http._dial.grpc.status import Code as Code
