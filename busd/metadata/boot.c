/* SPDX-License-Identifier: Apache-2.0
 * Boot stamps.
 */
#include "metadata/boot.h"

#include "base/bytes.h"
#include "metadata/image.h"

#include <string.h>

enum { AT_BOOTS = 4, AT_ID = 8, ID_BYTES = 8 };

struct uuid
boot_stamp(const struct metadata_image *image)
{
    struct uuid stamp = {0};
    if (!boot_is_known(&image->local_boot))
        return stamp;

    bytes_put_i32(stamp.b, image->local_node);
    bytes_put_i32(stamp.b + AT_BOOTS, image->local_boots);
    memcpy(stamp.b + AT_ID, image->local_boot.b, ID_BYTES);
    return stamp;
}

bool
boot_is_known(const struct uuid *stamp)
{
    return !uuid_equal(stamp, &(struct uuid){0});
}

int32_t
boot_node(const struct uuid *stamp)
{
    return bytes_get_i32(stamp->b);
}

/**
 * Returns true if the stamp is from an earlier boot than the one with `boots` and `id`. Neither
 * value suffices alone: the id also differs if the image is older than the stamp, and the count
 * also rises when a broker loses records without a reboot.
 */
static bool
is_before(const struct uuid *stamp, int32_t boots, const struct uuid *id)
{
    return bytes_get_i32(stamp->b + AT_BOOTS) < boots &&
           memcmp(stamp->b + AT_ID, id->b, ID_BYTES) != 0;
}

bool
boot_has_ended(const struct metadata_image *image, const struct uuid *stamp)
{
    if (!boot_is_known(stamp))
        return false;

    if (boot_node(stamp) == image->local_node)
        return is_before(stamp, image->local_boots, &image->local_boot);
    const struct node_info *node = image_find_node(image, boot_node(stamp));
    return node && is_before(stamp, node->boots, &node->boot);
}
