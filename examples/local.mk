# SPDX-License-Identifier: Apache-2.0
# Example programs. They are distributed and tested, but not installed.

EXTRA_DIST += \
	examples/CMakeLists.txt \
	examples/Cargo.lock \
	examples/Cargo.toml \
	examples/README.md \
	examples/frames/camera.cpp \
	examples/hello/hello.c \
	examples/hello/hello.cpp \
	examples/hello/hello.rs \
	examples/kafkajs/consumer.c \
	examples/kafkajs/producer.js \
	examples/request_reply/client.rs \
	examples/request_reply/server.rs \
	examples/workers/signals.rs \
	examples/workers/worker.c \
	examples/workers/worker.cpp \
	examples/workers/worker.rs
