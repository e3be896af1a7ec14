/* city_hash: CityHash128 version 1.0.2, by Geoff Pike and Jyrki Alakuijala. ClickHouse fixed this
 * version for its checksums; later ones give other results. */
#ifndef GUARD_CITY_HASH_H
#define GUARD_CITY_HASH_H

#include <stddef.h>
#include <stdint.h>

struct city128 {
    uint64_t low, high;
};

struct city128 city_hash128(const void *data, size_t size, struct city128 seed);

#endif
