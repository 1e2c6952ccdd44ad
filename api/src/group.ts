/** The API group of the resource, and the prefix of our labels and annotations. */
export const GROUP = "metamaster.io";
/** The API version of the resource. */
export const VERSION = "v1alpha1";
