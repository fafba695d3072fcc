// SPDX-License-Identifier: Apache-2.0
// Replaces the theme's script. Debian ships it as a module, which fails to load. The navigation,
// the search and the browser's preference for light or dark all work without it.
