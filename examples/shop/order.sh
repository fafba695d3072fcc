#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Places an order with the shop on this machine, and prints the response and its HTTP status.
set -eu

if [ $# -ne 4 ]; then
    echo "usage: order.sh NUMBER EMAIL QUANTITY ITEM" >&2
    exit 2
fi

# A real client would choose a random UUID. A number is easier to type again.
id=$(printf '00000000-0000-0000-0000-%012d' "$1")

curl --silent --show-error --noproxy '*' --write-out ' %{http_code}\n' \
    --request PUT "http://127.0.0.1:8000/orders/$id" \
    --header 'Content-Type: application/json' \
    --data "{\"email\": \"$2\", \"quantity\": $3, \"item\": \"$4\"}"
