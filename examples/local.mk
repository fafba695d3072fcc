# SPDX-License-Identifier: Apache-2.0
# Example programs. They are distributed and tested, but not installed.

EXTRA_DIST += \
	examples/CMakeLists.txt \
	examples/Cargo.lock \
	examples/Cargo.toml \
	examples/README.md \
	examples/any_language/server.js \
	examples/any_language/server.sh \
	examples/any_language/worker.js \
	examples/any_language/worker.sh \
	examples/camera/README.md \
	examples/camera/camera.py \
	examples/camera/display.py \
	examples/camera/tracker.py \
	examples/dashboard/dashboard.py \
	examples/dashboard/device.py \
	examples/dashboard/index.html \
	examples/frames/camera.cpp \
	examples/hello/hello.c \
	examples/hello/hello.cpp \
	examples/hello/hello.rs \
	examples/kafkajs/consumer.c \
	examples/kafkajs/producer.js \
	examples/node_calls/requester.js \
	examples/production/door-monitor.service \
	examples/production/door.conf \
	examples/production/door@.service \
	examples/production/doord.py \
	examples/production/panel.py \
	examples/production/sensor.py \
	examples/request_reply/client.rs \
	examples/request_reply/server.rs \
	examples/shop/README.md \
	examples/shop/conftest.py \
	examples/shop/mail_server.py \
	examples/shop/order.sh \
	examples/shop/shop/__init__.py \
	examples/shop/shop/declare.py \
	examples/shop/shop/invoices.py \
	examples/shop/shop/ledger.py \
	examples/shop/shop/mailer.py \
	examples/shop/shop/reminder.py \
	examples/shop/shop/stock.py \
	examples/shop/shop/web.py \
	examples/shop/test_shop.py \
	examples/workers/signals.rs \
	examples/workers/worker.c \
	examples/workers/worker.cpp \
	examples/workers/worker.rs
