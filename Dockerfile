# An image with the binary and its licence notices, which runs without root. See docs/installing.md.
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends python3
WORKDIR /src
COPY . .
RUN python3 scripts/notices.py NOTICES.txt
RUN CARGO_PROFILE_RELEASE_STRIP=debuginfo cargo build --release --locked && mkdir /data

FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /src/target/release/ringkv /usr/local/bin/ringkv
COPY --from=build /src/NOTICES.txt /usr/share/doc/ringkv/NOTICES.txt
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
WORKDIR /data
# Defaults are variables, since any argument of `docker run` would replace those of a CMD.
ENV RINGKV_DIR=/data RINGKV_DEFAULT_BIND=0.0.0.0
VOLUME /data
EXPOSE 6379 8001
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s CMD ["ringkv", "status", "--ready"]
ENTRYPOINT ["ringkv"]
