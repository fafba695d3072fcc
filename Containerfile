# SPDX-License-Identifier: Apache-2.0
# The image of busd, shmbusctl and shmbus-forward; see docs/containers.md.
#
#     docker build -f Containerfile -t shmbus .
#     docker build -f Containerfile --target bundle --output build .    # only the bundle

FROM debian:12 AS build
COPY . /src
RUN /src/quickstart bundle && /src/packaging/image.sh /src/build/shmbus-*-linux-*/ /image

FROM scratch AS bundle
COPY --from=build /src/build/shmbus-*.tar.gz /

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/local/sbin:/usr/local/bin:/bin
ENV BUSD_DATA_DIR=/var/lib/shmbus
ENV BUS_SOCKET=/run/shmbus/bus.sock
USER 9092:9092
VOLUME /var/lib/shmbus
CMD ["busd"]
