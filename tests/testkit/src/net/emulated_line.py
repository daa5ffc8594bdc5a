"""A line with a rate, a delay and losses between two TUN devices, for kernels without netem.

Arguments: two device names, and the settings for the packets from each. Settings are separated by
commas: bit/s, round trip and queue in seconds, share of lost packets, mean losses in a row, seed.
"""

import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
MAX_PACKET_BYTES = 65536
# Packets are forwarded in batches, which saves wake-ups.
TICK_SECONDS = 0.001


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return device


class Direction:
    """A tail-drop queue in front of a wire."""

    def __init__(self, source: int, sink: int, settings: str) -> None:
        bits_per_second, round_trip, queue, loss, burst, seed = map(float, settings.split(","))
        self.source = source
        self.sink = sink
        self.seconds_per_byte = 8 / bits_per_second
        self.delay = round_trip / 2
        self.max_wait = queue
        self.random = random.Random(source + 1000 * int(seed))
        # Gilbert's model: the chance of a loss depends on whether the previous packet was lost.
        self.loss_after_loss = max(loss, 1 - 1 / burst)
        self.loss_after_delivery = loss * (1 - self.loss_after_loss) / (1 - loss)
        self.was_lost = False
        self.busy_until = 0.0
        self.packets: deque[tuple[float, bytes]] = deque()

    def draw_loss(self) -> bool:
        chance = self.loss_after_loss if self.was_lost else self.loss_after_delivery
        self.was_lost = self.random.random() < chance
        return self.was_lost

    def receive(self, now: float) -> None:
        while True:
            try:
                packet = os.read(self.source, MAX_PACKET_BYTES)
            except BlockingIOError:
                return
            if self.busy_until - now <= self.max_wait and not self.draw_loss():
                self.busy_until = max(self.busy_until, now) + len(packet) * self.seconds_per_byte
                self.packets.append((self.busy_until + self.delay, packet))

    def deliver(self, now: float) -> None:
        while self.packets and self.packets[0][0] <= now:
            try:
                os.write(self.sink, self.packets.popleft()[1])
            except OSError:
                pass  # The device is down.


def main() -> None:
    near, far = (open_device(name) for name in sys.argv[1:3])
    directions = [Direction(near, far, sys.argv[3]), Direction(far, near, sys.argv[4])]
    print("ready", flush=True)
    while True:
        due = [direction.packets[0][0] for direction in directions if direction.packets]
        select.select([near, far], [], [], max(min(due) - time.monotonic(), 0) if due else None)
        now = time.monotonic()
        for direction in directions:
            direction.receive(now)
            direction.deliver(now)
        time.sleep(TICK_SECONDS)


if __name__ == "__main__":
    main()
