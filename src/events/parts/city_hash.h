/* city_hash: our own implementation of CityHash128 version 1.0.2, an algorithm by Geoff Pike and
 * Jyrki Alakuijala. ClickHouse uses it for its checksums. test_engine_damage.py checks it against
 * real parts. */
#ifndef GUARD_CITY_HASH_H
#define GUARD_CITY_HASH_H

#include <stddef.h>
#include <stdint.h>

struct city128 {
    uint64_t low, high;
};

struct city128 city_hash128(const void *data, size_t size, struct city128 seed);
/* The checksum of a compressed frame. size is at least 8. */
struct city128 city_hash128_unseeded(const void *data, size_t size);

#endif
