------------------------- MODULE DeliverySpaceBroken -------------------------
(* These designs can run out of room.  Each replaces a definition of DeliverySpace.tla. *)
EXTENDS DeliverySpace

\* The queue admits whatever fits now, and reserves nothing.
AdmitsWhatFits(is) == InLimit(Pack(Empty, Sizes(is)))
\* It counts the bytes of the records, but not the gaps that they leave at the ends of segments.
AdmitsNoGaps(is) == /\ Total(Worsts(is)) + ControlMax <= SegMax * SegBytes
                    /\ \A k \in 1..Len(is) : Worst(is[k]) <= SegBytes
\* It compacts only when all items are acknowledged, so the records of retries fill the log.
CompactsAckedOnly(z) == /\ items = << >> /\ bytes > 0
                        /\ InLimit(Place(Empty, z))
=============================================================================
