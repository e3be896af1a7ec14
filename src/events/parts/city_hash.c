/* The seeded 128-bit function, which is the only one that file checksums need. */
#include "events/parts/city_hash.h"

#include <endian.h>
#include <string.h>

#define K0 UINT64_C(0xc3a5c85c97cb3127)
#define K1 UINT64_C(0xb492b66fbe98f273)
#define K2 UINT64_C(0x9ae16a3b2f90404f)
#define K3 UINT64_C(0xc949d7c7509e6557)

static uint64_t load64(const uint8_t *p)
{
    uint64_t value;

    memcpy(&value, p, sizeof value);
    return le64toh(value);
}

static uint64_t load32(const uint8_t *p)
{
    uint32_t value;

    memcpy(&value, p, sizeof value);
    return le32toh(value);
}

/* bits is 1 to 63. */
static uint64_t rotate(uint64_t value, size_t bits)
{
    return value >> bits | value << (64 - bits);
}

static uint64_t shift_mix(uint64_t value)
{
    return value ^ value >> 47;
}

static uint64_t combine(uint64_t u, uint64_t v)
{
    const uint64_t factor = UINT64_C(0x9ddfea08eb382d69);

    return shift_mix((v ^ shift_mix((u ^ v) * factor)) * factor) * factor;
}

static uint64_t hash_up_to_16(const uint8_t *p, size_t size)
{
    if (size > 8) {
        uint64_t last = load64(p + size - 8);
        return combine(load64(p), rotate(last + size, size)) ^ last;
    }
    if (size >= 4) {
        return combine(size + (load32(p) << 3), load32(p + size - 4));
    }
    if (size == 0) {
        return K2;
    }
    uint64_t y = p[0] + ((uint64_t)p[size / 2] << 8), z = size + ((uint64_t)p[size - 1] << 2);
    return shift_mix(y * K2 ^ z * K3) * K2;
}

static struct city128 hash_below_128(const uint8_t *p, size_t size, struct city128 seed)
{
    uint64_t a = seed.low, b = seed.high, c, d;

    if (size <= 16) {
        a = shift_mix(a * K1) * K1;
        c = b * K1 + hash_up_to_16(p, size);
        d = shift_mix(a + (size >= 8 ? load64(p) : c));
    } else {
        c = combine(load64(p + size - 8) + K1, a);
        d = combine(b + size, c + load64(p + size - 16));
        a += d;
        for (size_t at = 0; at + 16 < size; at += 16) {
            a = (a ^ shift_mix(load64(p + at) * K1) * K1) * K1;
            b ^= a;
            c = (c ^ shift_mix(load64(p + at + 8) * K1) * K1) * K1;
            d ^= c;
        }
    }
    a = combine(a, c);
    b = combine(d, b);
    return (struct city128){a ^ b, combine(b, a)};
}

static struct city128 mix32(const uint8_t *p, uint64_t a, uint64_t b)
{
    uint64_t first = a + load64(p), sum = first + load64(p + 8) + load64(p + 16);
    uint64_t last = load64(p + 24);

    return (struct city128){sum + last, rotate(b + first + last, 21) + rotate(sum, 44) + first};
}

struct city128 city_hash128(const void *data, size_t size, struct city128 seed)
{
    const uint8_t *p = data;
    uint64_t x = seed.low, y = seed.high, z = size * K1;
    struct city128 v, w;

    if (size < 128) {
        return hash_below_128(p, size, seed);
    }
    v.low = rotate(y ^ K1, 49) * K1 + load64(p);
    v.high = rotate(v.low, 42) * K1 + load64(p + 8);
    w.low = rotate(y + z, 35) * K1 + x;
    w.high = rotate(x + load64(p + 88), 53) * K1;
    for (size_t rounds = size / 128 * 2; rounds > 0; rounds--, p += 64) {
        uint64_t next_z = rotate(x + y + v.low + load64(p + 16), 37) * K1 ^ w.high;

        y = rotate(y + v.high + load64(p + 48), 42) * K1 ^ v.low;
        x = rotate(z ^ w.low, 33);
        z = next_z;
        v = mix32(p, v.high * K1, z + w.low);
        w = mix32(p + 32, x + w.high, y);
    }
    size %= 128;
    y += rotate(w.low, 37) * K0 + z;
    x += rotate(v.low + z, 49) * K0;
    for (size_t done = 32; done < size + 32; done += 32) {
        const uint8_t *tail = p + size - done;

        y = rotate(y - x, 42) * K0 + v.high;
        w.low += load64(tail + 16);
        x = rotate(x, 49) * K0 + w.low;
        w.low += v.low;
        v = mix32(tail, v.low, v.high);
    }
    x = combine(x, v.low);
    y = combine(y, w.low);
    return (struct city128){combine(x + v.high, w.high) + y, combine(x + w.high, y + v.high)};
}

struct city128 city_hash128_unseeded(const void *data, size_t size)
{
    const uint8_t *p = data;

    if (size >= 16) {
        return city_hash128(p + 16, size - 16, (struct city128){load64(p) ^ K3, load64(p + 8)});
    }
    return city_hash128(p, 0, (struct city128){load64(p) ^ size * K0, load64(p + size - 8) ^ K1});
}
