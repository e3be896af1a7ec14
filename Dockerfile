# Builds the Debian packages and installs them in a clean image. See docs/install.md.
# Debian 13 has llhttp as a shared library, which gets security updates.
FROM debian:13-slim AS build
ARG ENGINE=1
WORKDIR /src
COPY scripts/setup scripts/packages scripts/lib.sh scripts/
RUN scripts/setup deb
COPY . .
RUN make deb

FROM debian:13-slim
# A fixed user id keeps volumes usable across image versions. The pipeline key and the token must not be in the image.
RUN --mount=from=build,source=/src/build/deb,target=/packages \
    groupadd --system --gid 900 tallyman && \
    useradd --system --uid 900 --gid 900 --home-dir /var/lib/tallyman tallyman && \
    apt-get update && \
    apt-get install -y --no-install-recommends /packages/*.deb && \
    rm -rf /var/lib/apt/lists/* /var/lib/tallyman-keys/* && \
    chown tallyman /var/lib/tallyman-keys
COPY --chmod=755 packaging/container-entrypoint /usr/lib/tallyman/
USER 900:900
ENV TALLYMAN_LISTEN=0.0.0.0:8080 TALLYMAN_TOKEN_FILE=/run/secrets/tallyman-token
VOLUME /var/lib/tallyman /var/lib/tallyman-keys /var/spool/tallyman
EXPOSE 8080
# The exit code of `status` also covers problems that a restart cannot fix, such as a stale backup.
HEALTHCHECK CMD tallyman status --json | grep -qv '"poisoned":true'
ENTRYPOINT ["/usr/lib/tallyman/container-entrypoint"]
CMD ["serve", "--config", "/etc/tallyman/tallyman.json"]
