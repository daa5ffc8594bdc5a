// mimalloc includes the two headers in this folder, which zig lacks. They declare only what it uses.
#pragma once
#include <stdint.h>

enum { kCCSuccess = 0 };
typedef int32_t CCCryptorStatus;
