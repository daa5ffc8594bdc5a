// SPDX-License-Identifier: Apache-2.0
// Direct server return: sends the packets for a service to the target of their flow, out of the interface that they came
// in by. Everything else goes on to the kernel. After a change, run `./build`.
#include "write.h"

// How long a flow is remembered after a single packet, or after the client's FIN or RST.
#define BRIEF_SECONDS 30
// A flag in `idle_seconds`: they apply to a UDP flow after a single packet too.
#define IDLE_IS_SET (1u << 31)
// How long a closing flow counts as open after a packet: its client may still be acknowledging an answer.
#define CLOSING_SECONDS 2
#define FRAGMENT_SECONDS 3

// A packet as a part of its flow.
struct member {
    struct flow_key key;
    u8 tcp_flags;
    // An ICMP error or a later fragment: it follows its flow, but neither begins nor prolongs one.
    u8 only_follows;
};

INLINE u64 mix(u64 hash, u64 value) {
    hash = (hash ^ value) * 0x9e3779b97f4a7c15;
    return hash ^ hash >> 29;
}

// It has no secret, and must never change: balancers of any version have to agree.
INLINE u32 hash_of(const struct flow_key *key, const struct service *service) {
    const u32 *words = key->client.words;
    u64 hash = mix(mix(0, (u64)words[0] << 32 | words[1]), (u64)words[2] << 32 | words[3]);
    return mix(mix(hash, service->hashes_port ? key->client_port : 0), 0) >> 32;
}

INLINE struct flow_key fragment_key(const struct packet *packet) {
    return (struct flow_key){ { packet->to, packet->version, packet->protocol, 0 }, packet->from, packet->id };
}

// An ICMP error quotes an answer of the target, so its flow is the reverse of what it quotes.
INLINE int identify_error(const struct packet *packet, struct icmp *icmp, void *end, struct member *member) {
    struct packet quoted;
    struct ports *ports = 0;
    if (!FITS(icmp, end)) return 0;
    if (packet->version == 4) {
        // Destination unreachable, time exceeded, parameter problem.
        if (icmp->type == 3 || icmp->type == 11 || icmp->type == 12) ports = read_ipv4((void *)(icmp + 1), end, &quoted);
    } else if (icmp->type < 128) {
        ports = read_ipv6((void *)(icmp + 1), end, &quoted);
    }
    if (!ports || !FITS(ports, end) || quoted.part == LATER || !is_same_address(&quoted.from, &packet->to)) return 0;
    member->key = (struct flow_key){ { quoted.from, quoted.version, quoted.protocol, ports->from }, quoted.to, ports->to };
    member->only_follows = 1;
    return quoted.protocol == TCP || quoted.protocol == UDP;
}

// Finds out which flow a packet belongs to. Returns whether it belongs to any.
INLINE int identify(const struct packet *packet, void *payload, void *end, u32 now, struct member *member) {
    member->key = fragment_key(packet);
    if (packet->part == LATER) {
        struct fragmented *first = map_lookup(&fragments, &member->key);
        if (!first || first->expires < now) return 0;
        member->key.to.port = first->port;
        member->key.client_port = first->client_port;
        member->only_follows = 1;
        return 1;
    }
    if (packet->protocol == (packet->version == 4 ? ICMP : ICMPV6))
        return packet->part == WHOLE && identify_error(packet, payload, end, member);
    struct tcp *header = payload;
    if (!FITS(&header->ports, end)) return 0;
    member->key.to.port = header->ports.to;
    member->key.client_port = header->ports.from;
    if (packet->protocol != TCP) return packet->protocol == UDP;
    if (!FITS(header, end)) return 0;
    member->tcp_flags = header->flags;
    return 1;
}

INLINE int admits(const struct service *service, const struct flow_key *flow) {
    if (!service->has_access_list) return 1;
    struct access_key key = { 8 * (sizeof key - sizeof key.bits), service->index, flow->to.version, flow->client };
    u32 *is_admitted = map_lookup(&access, &key);
    return is_admitted && *is_admitted;
}

INLINE struct target *target_of(const struct service *service, u64 key) {
    key += service->index;
    return map_lookup(&targets, &key);
}

INLINE void prolong(struct flow *flow, const struct service *service, const struct member *member, u32 now) {
    if (member->tcp_flags & (FIN | RST)) flow->state = CLOSING;
    u32 seconds = service->idle_seconds & ~IDLE_IS_SET;
    int is_kept = (service->idle_seconds & IDLE_IS_SET) && member->key.to.protocol == UDP;
    if (flow->state != ESTABLISHED && !is_kept && seconds > BRIEF_SECONDS) seconds = BRIEF_SECONDS;
    flow->expires = now + seconds;
    flow->open_until = now + (flow->state == CLOSING ? CLOSING_SECONDS : seconds);
}

// The target that the flow has, as long as that serves; otherwise the one in the table.
INLINE struct target *choose(const struct service *service, const struct member *member, u32 now) {
    struct flow *known = map_lookup(&flows, &member->key);
    int is_syn = member->tcp_flags & SYN;
    struct target *target = 0;
    if (known && known->expires >= now && !(is_syn && known->state == CLOSING)) target = target_of(service, known->target);
    if (target) {
        if (member->only_follows) return target;
        if (known->state == NEW && !is_syn) known->state = ESTABLISHED;
        prolong(known, service, member, now);
        return target;
    }
    struct table *table = map_lookup(&tables, &service->index);
    u64 entry = hash_of(&member->key, service) % TABLE_ENTRIES;
    OPAQUE(entry);
    if (!table || entry >= TABLE_ENTRIES) return 0;
    struct flow flow = { .target = table->targets[entry], .state = NEW };
    target = target_of(service, flow.target);
    if (!target || member->only_follows) return target;
    prolong(&flow, service, member, now);
    // If this fails, the table still gives the same answer for the next packet.
    map_update(&flows, &member->key, &flow, 0);
    struct counter *counter = map_lookup(&counters, &target->counter);
    if (counter) counter->flows++;
    return target;
}

INLINE enum verdict refuse(const struct service *service, enum reason reason) {
    struct dropped *dropped = map_lookup(&drops, &service->index);
    if (dropped) dropped->packets[reason]++;
    return DROP;
}

INLINE enum verdict forward(struct context *context, struct frame *frame, const struct packet *packet,
                            const struct member *member, u32 mtu, u32 now) {
    struct service *service = service_at(&member->key.to);
    if (!service) return PASS;
    if (has_bad_source(packet) || !member->key.client_port) return refuse(service, BAD_SOURCE);
    if (packet->hops <= 1) return refuse(service, LOOP);
    if (!admits(service, &member->key)) return refuse(service, ADDRESS_DENIED);
    if (packet->part == FIRST) {
        struct flow_key key = fragment_key(packet);
        struct fragmented first = { member->key.client_port, member->key.to.port, now + FRAGMENT_SECONDS };
        map_update(&fragments, &key, &first, 0);
    }
    struct target *target = choose(service, member, now);
    if (!target) return refuse(service, NO_TARGET);
    u32 room = mtu - (target->tunnel == 4 ? sizeof(struct ipv4) : sizeof(struct ipv6));
    if (target->tunnel && packet->bytes > room) {
        refuse(service, TOO_LARGE);
        return member->only_follows ? DROP : answer_too_large(context, frame, packet, room);
    }
    struct counter *counter = map_lookup(&counters, &target->counter);
    if (counter) {
        counter->packets++;
        counter->bytes += packet->bytes;
    }
    frame->ethernet.to = target->next_hop;
    if (target->tunnel) return encapsulate(context, frame, packet, target, hash_of(&member->key, service));
    return relay(context, frame);
}

// 00:00:5e:00:01:xx and 00:00:5e:00:02:xx (RFC 9568 §7.3).
INLINE int is_virtual_router(const struct mac *mac) {
    u8 family = mac->words[2];
    return mac->words[0] == 0 && mac->words[1] == net16(0x5e00) && (family == 1 || family == 2);
}

SECTION("xdp") int evenkeel_dsr(struct context *context) {
    u32 only = 0, now = coarse_time_ns() / 1000000000;
    struct device *own = map_lookup(&device, &only);
    // Without its process, nobody knows any more which targets work.
    if (!own || own->lease_ends < now) return PASS;

    struct frame frame = {};
    void *end = END(context), *network = read_frame(START(context), end, &frame);
    if (!network) return PASS;
    // A switch also floods us with frames for others, such as those that another balancer has forwarded.
    int is_to_group = frame.ethernet.to.words[0] & 1;
    if (!is_to_group && !is_same_mac(&frame.ethernet.to, &own->mac) && !is_virtual_router(&frame.ethernet.to)) return PASS;
    // Back to the sender, unless a target is chosen.
    frame.ethernet.to = frame.ethernet.from;
    frame.ethernet.from = own->mac;
    if (frame.type == TYPE_ARP) return answer_arp(context, &frame, network);

    struct packet packet;
    void *payload = 0;
    if (frame.type == TYPE_IPV4) payload = read_ipv4(network, end, &packet);
    if (frame.type == TYPE_IPV6) payload = read_ipv6(network, end, &packet);
    if (!payload || packet.bytes > end - network) return PASS;
    struct icmp *icmp = payload;
    if (packet.version == 6 && packet.protocol == ICMPV6 && packet.part == WHOLE && FITS(icmp, end) && icmp->type == SOLICITATION)
        return answer_solicitation(context, &frame, &packet, payload);

    struct member member = {};
    if (is_to_group || !identify(&packet, payload, end, now, &member)) return PASS;
    return forward(context, &frame, &packet, &member, own->mtu, now);
}

char licence[] SECTION("license") = "Apache-2.0";
