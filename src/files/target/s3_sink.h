/* The adapter that delivers packages to an S3 bucket. */
#ifndef DELIVERER_TARGET_S3_SINK_H
#define DELIVERER_TARGET_S3_SINK_H

#include "files/target/artifact.h"

extern const struct artifact_adapter artifact_s3;

#endif
