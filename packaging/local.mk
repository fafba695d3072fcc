# SPDX-License-Identifier: Apache-2.0
# The bundle and the container image.

EXTRA_DIST += .dockerignore Containerfile compose.yaml packaging/bundle.sh packaging/image.sh

# For ./quickstart bundle.
print-bundle-name:
	@echo $(distdir)-linux-$(host_cpu)
PHONY += print-bundle-name
