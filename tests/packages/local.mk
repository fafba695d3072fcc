# SPDX-License-Identifier: Apache-2.0
# The Debian packages, and the tests of all ways to install, which CI and `make soak-long` run.

EXTRA_DIST += \
	debian/changelog \
	debian/clean \
	debian/control \
	debian/copyright \
	debian/libbus-dev.install \
	debian/libbus0.install \
	debian/libbus0.symbols \
	debian/python3-shmbus.install \
	debian/rules \
	debian/shmbus-forward.install \
	debian/shmbus-forward.postinst \
	debian/shmbus-forward.prerm \
	debian/shmbus-mosquitto.install \
	debian/shmbus-mosquitto.lintian-overrides \
	debian/shmbus-mosquitto.sysusers \
	debian/shmbus.dirs \
	debian/shmbus.docs \
	debian/shmbus.install \
	debian/shmbus.lintian-overrides \
	debian/shmbus.postrm \
	debian/source \
	debian/tests

EXTRA_DIST += \
	tests/packages/abi.sh \
	tests/packages/bare.sh \
	tests/packages/check.sh \
	tests/packages/client_only.sh \
	tests/packages/clients.py \
	tests/packages/container.sh \
	tests/packages/docs_site.py \
	tests/packages/from_release.sh \
	tests/packages/from_source.sh \
	tests/packages/image.py \
	tests/packages/libbus.abi \
	tests/packages/lifecycle.sh \
	tests/packages/newcomer.sh \
	tests/packages/newer.sh \
	tests/packages/nspawn.py \
	tests/packages/production.sh \
	tests/packages/quickstart.py \
	tests/packages/week.py
TESTS += tests/packages/image.py tests/packages/quickstart.py tests/packages/week.py
