# Builds the Debian packages and installs them in a clean image. See docs/operations/containers.md.

# A small stage, so that a processor which the engine cannot use is named before any long step.
FROM debian:13-slim AS processor
ARG ENGINE=
WORKDIR /src
COPY scripts/lib.sh scripts/
COPY packaging/check-processor packaging/
RUN packaging/check-processor

FROM node:26 AS node

# This image is based on Debian 13, like the final one.
FROM gcc:16 AS build
COPY --from=node /usr/local/bin /usr/local/bin
COPY --from=node /usr/local/lib /usr/local/lib
ARG ENGINE=
WORKDIR /src
# BuildKit runs a stage only if another one uses it.
COPY --from=processor /src/scripts/lib.sh scripts/
COPY scripts/setup scripts/packages scripts/
RUN scripts/setup deb
COPY . .
RUN make deb

# Debian 13 has llhttp as a shared library, which gets security updates.
FROM debian:13-slim
# A fixed user id keeps volumes usable across image versions. The pipeline key and the token must not be in the image.
RUN --mount=from=build,source=/src/build/deb,target=/packages \
    groupadd --system --gid 900 tallyman && \
    useradd --system --uid 900 --gid 900 --home-dir /var/lib/tallyman tallyman && \
    apt-get update && \
    apt-get install -y --no-install-recommends /packages/*.deb && \
    rm -rf /var/lib/apt/lists/* /var/lib/tallyman-keys/* && \
    chown tallyman /var/lib/tallyman-keys && \
    install -d -o tallyman -g tallyman -m 0700 /var/backups/tallyman
COPY --chmod=755 packaging/container-entrypoint /usr/lib/tallyman/
USER 900:900
ENV TALLYMAN_LISTEN=0.0.0.0:8080 TALLYMAN_TOKEN_FILE=/run/secrets/tallyman-token
# Not /var/backups/tallyman: a backup in an anonymous volume would get lost.
VOLUME /var/lib/tallyman /var/lib/tallyman-keys /var/spool/tallyman
EXPOSE 8080
# There is no HEALTHCHECK, because Traefik drops the route from each start until the first check.
ENTRYPOINT ["/usr/lib/tallyman/container-entrypoint"]
CMD ["serve"]
