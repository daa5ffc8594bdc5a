"""Sends 20 concurrent uploads with aioquic; prints each status and body length: PORT CA_FILE"""

import asyncio
import sys

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration


class Client(QuicConnectionProtocol):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.http = H3Connection(self._quic)
        self.events = {}

    def quic_event_received(self, event):
        for part in self.http.handle_event(event):
            self.events[part.stream_id].put_nowait(part)

    async def post(self):
        stream = self._quic.get_next_available_stream_id()
        self.events[stream] = asyncio.Queue()
        head = {":method": "POST", ":scheme": "https", ":authority": "a.test", ":path": "/", "x-answer-bytes": "100000"}
        self.http.send_headers(stream, [(name.encode(), value.encode()) for name, value in head.items()])
        self.http.send_data(stream, b"x" * 50_000, end_stream=True)
        self.transmit()
        status, length = None, 0
        while True:
            part = await self.events[stream].get()
            if isinstance(part, HeadersReceived):
                status = dict(part.headers)[b":status"].decode()
            elif isinstance(part, DataReceived):
                length += len(part.data)
            if part.stream_ended:
                print(status, length)
                return


async def main():
    configuration = QuicConfiguration(alpn_protocols=["h3"], server_name="a.test", cafile=sys.argv[2])
    async with connect("127.0.0.1", int(sys.argv[1]), configuration=configuration, create_protocol=Client) as client:
        await asyncio.gather(*(client.post() for _ in range(20)))


asyncio.run(main())
