/* metadata: the options --meta KEY=VALUE, as pairs of an Upload-Metadata header. */
#ifndef CLIENT_PUT_METADATA_H
#define CLIENT_PUT_METADATA_H

#include "client/tus/tus_client.h"
#include "term/args.h"

/* Writes "KEY BASE64,KEY BASE64", or "" without options. ERR_USAGE names the mistake. */
int put_metadata_encode(const struct arg_texts *options, char out[TUS_METADATA_MAX + 1],
                        struct err *e) MUST_CHECK;

#endif
