#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Runs the seeds of the cluster simulator without the other models, for AddressSanitizer.
exec "${top_builddir:-.}/tests/sim/sim" --model cluster
