#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs a few seeds of the cluster model, for AddressSanitizer: C-Raft's rules for the ownership of
# memory differ from event to event.
exec "${top_builddir:-.}/tests/sim/sim" --model cluster --seeds 10
