# SPDX-License-Identifier: Apache-2.0
# The bindings of libbus for other languages. configure decides which of them are enabled.

include bindings/python/local.mk
