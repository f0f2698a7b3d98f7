# docker build -f deploy/Dockerfile -t narad .
# docker run -d -p 7942:7942 -v narad:/var/lib/narad -e NARAD_ADMIN_PASSWORD=… --stop-timeout 30 narad
FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -o /narad ./cmd/narad \
 && mkdir -p /data && chmod 700 /data

# The simulator, for kubernetes/campaign.yaml: docker build --target sim …
FROM build AS build-sim
RUN CGO_ENABLED=0 go build -trimpath -o /narad-sim ./cmd/narad-sim

FROM busybox:1.37 AS sim
COPY --from=build-sim /narad-sim /usr/local/bin/narad-sim
USER 65532

FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /narad /usr/local/bin/narad
COPY --from=build --chown=nonroot:nonroot /data /var/lib/narad
ENV NARAD_DATA_DIR=/var/lib/narad
VOLUME /var/lib/narad
EXPOSE 7942 7943
STOPSIGNAL SIGTERM
# There is no HEALTHCHECK because the image has no shell. Have the orchestrator probe /healthz and
# /readyz.
ENTRYPOINT ["/usr/local/bin/narad"]
CMD ["serve"]
