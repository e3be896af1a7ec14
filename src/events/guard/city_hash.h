/* city_hash: our own implementation of the CityHash128 algorithm in version 1.0.2, which ClickHouse
 * uses for its checksums. test_engine_damage.py checks it against real parts. */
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
