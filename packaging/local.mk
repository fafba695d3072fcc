# SPDX-License-Identifier: Apache-2.0
# The bundle, the wheels and the container image.

EXTRA_DIST += .dockerignore Containerfile compose.yaml packaging/bundle.sh packaging/image.sh
EXTRA_DIST += packaging/shmbus-forward.sh packaging/wheel.sh
EXTRA_DIST += packaging/daemon_wheel.sh packaging/shmbus_daemon.py

# For ./quickstart bundle.
print-bundle-name:
	@echo $(distdir)-linux-$(host_cpu)
PHONY += print-bundle-name
