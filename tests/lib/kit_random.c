/* Seeded random numbers, in a file of their own so that store tests need not link the journal. */
#include "tests/lib/journal_kit.h"

uint64_t kit_mix(uint64_t x)
{
    x += UINT64_C(0x9e3779b97f4a7c15);
    x = (x ^ x >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ x >> 27) * UINT64_C(0x94d049bb133111eb);
    return x ^ x >> 31;
}

uint64_t kit_chance(uint64_t *state)
{
    *state += UINT64_C(0x9e3779b97f4a7c15);
    return kit_mix(*state);
}
