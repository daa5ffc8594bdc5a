#pragma once
#include <CommonCrypto/CommonCryptoError.h>
#include <stddef.h>

// Defined in libSystem.
CCCryptorStatus CCRandomGenerateBytes(void *bytes, size_t count);
